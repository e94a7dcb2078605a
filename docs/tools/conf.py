"""Sphinx's configuration for `make docs`. The source is the whole repository, so that links to the README work."""

import re
import shutil
import sys
from pathlib import Path

from sphinx.application import Sphinx
from sphinx.util.logging import getLogger

HERE = Path(__file__).parent
sys.path[:0] = [str(HERE), str(HERE.parents[1])]
ENTRY = re.compile(r"^(?:-|\d\.) \[(.*?)\]\((.*?)\.md\)", re.MULTILINE)
TITLES = {f"docs/{page}": title for title, page in ENTRY.findall((HERE.parent / "index.md").read_text())}
FROM_OUTSIDE = re.compile(r"""(?:<link [^>]*href=|<\w+ [^>]*src=|url\(|@import )["']?(?:https?:)?//[^"')]*""")

project = "ringipam"
extensions = ["myst_parser"]
root_doc = "docs/index"
include_patterns = ["README.md", "CONTRIBUTING.md", "CHANGELOG.md", "SECURITY.md", "docs/**.md"]
exclude_patterns = [".*", "build", "dist", "tests"]  # only so that they are not searched

myst_heading_anchors = 4
smartquotes = False  # they would turn `--off` into a dash
highlight_language = "none"

html_theme = "furo"
html_title = "ringipam"
html_extra_path = ["index.html"]
html_copy_source = False
html_show_sphinx = False
html_show_copyright = False
html_use_index = False
html_domain_indices = False


def navigation(index: str) -> str:
    """Return Sphinx's tables of contents for the lists of links in docs/index.md."""
    tables = []
    for caption, section in re.findall(r"^## (.*)\n((?:(?!## ).*\n)*)", index, re.MULTILINE):
        entries = [f"{title} <{page}>" for title, page in ENTRY.findall(section)]
        tables.append("\n".join(["", "```{toctree}", ":hidden:", f":caption: {caption}", "", *entries, "```", ""]))
    return "".join(tables)


def _complete(app: Sphinx, page: str, source: list[str]) -> None:
    import references

    if (name := page.removeprefix("docs/")) in references.RENDERERS:
        source[0] = references.filled(name)
    if page in TITLES:  # the search then finds a page by the task that the navigation names
        source[0] = re.sub(r"\A# .*", f"# {TITLES[page]}", source[0])
    if page == root_doc:
        source[0] += navigation(source[0])


def _copy_pictures(app: Sphinx, error: Exception | None) -> None:
    """Sphinx copies no images that raw HTML names, and docs/page.md needs `<picture>` for its dark variants."""
    (app.outdir / "docs/img").mkdir(parents=True, exist_ok=True)
    for image in re.findall(r'(?:src|srcset)="(img/[^"]+)"', (HERE.parent / "page.md").read_text()):
        shutil.copyfile(HERE.parent / image, app.outdir / "docs" / image)


def _check_offline(app: Sphinx, error: Exception | None) -> None:
    for path in (*app.outdir.rglob("*.html"), *app.outdir.rglob("*.css")):
        if loaded := FROM_OUTSIDE.search(path.read_text()):
            getLogger(__name__).warning("%s loads something from outside: %s", path, loaded[0])


def setup(app: Sphinx) -> None:
    app.connect("build-finished", _copy_pictures)
    app.connect("build-finished", _check_offline)
    app.connect("source-read", _complete)
