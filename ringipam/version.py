"""The version of ringipam."""

__lazy_modules__ = ["importlib.metadata"]

from importlib.metadata import PackageNotFoundError, version


def release() -> str:
    """Return the version of the installed package. That takes longer than most commands."""
    try:
        return version("ringipam")
    except PackageNotFoundError:
        return "0+checkout"
