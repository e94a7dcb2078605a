"""The program that container runtimes execute (ringipam.c), and its installation."""
