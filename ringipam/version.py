"""The version of ringipam. pyproject.toml and the packages read it from here."""

__version__ = "0.8.0"
