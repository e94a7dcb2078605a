"""The version of ringipam."""


def release() -> str:
    """Return the version of the installed package. That takes longer than most commands."""
    from importlib.metadata import PackageNotFoundError, version

    try:
        return version("ringipam")
    except PackageNotFoundError:
        return "0+checkout"
