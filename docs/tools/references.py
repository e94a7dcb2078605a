"""Fills the references that a checkout has only as stubs. The site and the Debian package have them whole.

Usage: python docs/tools/references.py DIRECTORY
"""

import sys
from pathlib import Path

import http_page
import python_page

DOCS = Path(__file__).parents[1]
RENDERERS = {"http-reference": http_page.render, "python": python_page.render}


def filled(name: str) -> str:
    """Return a whole page. The last paragraph of its stub says where to find the rest, so the rest replaces it."""
    introduction, _, _ = (DOCS / f"{name}.md").read_text().rpartition("\n\n")
    return f"{introduction}\n{RENDERERS[name]()}"


if __name__ == "__main__":
    for name in RENDERERS:
        Path(sys.argv[1], f"{name}.md").write_text(filled(name))
