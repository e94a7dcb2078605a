"""`ringipam.__version__`. It has a file of its own, so that only a program that uses it waits for it."""

from ringipam.version import release

__version__ = release()
