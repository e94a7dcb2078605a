"""Keeps a container from posing as another machine at a published port."""
