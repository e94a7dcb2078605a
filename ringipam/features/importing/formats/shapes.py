"""Tells JSON, XML, YAML and other structured files from tables. Read as a table, they would give nonsense."""

import re

from ringipam.features.importing.formats import markdown

COMMENTS = re.compile(r"(?:\s++|/\*.*?\*/|<!--.*?-->|\{#.*?#\}|(?:#|//|;|!)[^\n]*+)*+", re.DOTALL)
KEY = re.compile(r"""\s*(- +)?("[^"]*"|'[^']*'|[\w./{}-]+):(\s|$)|\s*-( |$)|---|%YAML""")
SETTING = re.compile(r"\s*(export )?[\w.\"-]+\s*=|\[[^]]*\]+$")


def shape_of(text: str) -> str:
    """Return what a text is, if it is no table; otherwise ""."""
    comments = COMMENTS.match(text[:100_000])
    start = comments.end() if comments else 0
    head = text[start:][:100_000]
    lines = [line.rstrip() for line in head.split("\n") if line.strip() and not re.match(r"\s*(#|//|;)", line)]
    if re.match(rf'([\[{{]{COMMENTS.pattern})++["}}\]]', head, re.DOTALL):
        return "JSON"
    if markdown.has_table(text):
        return ""
    if re.match(r"<[?!]|<[\w:-]+(\s[^<>]*)?/?>\s*(<|$)", head):
        return "XML or HTML"
    unquoted = re.sub(r'"[^"]*"', "", head)
    if re.search(r"(?m)\{[ \t]*(#.*)?$|;[ \t]*\}", unquoted) and "}" in unquoted:
        return "a file with braces"
    keys = sum(map(bool, map(KEY.match, lines)))
    others = [line for line in lines if not KEY.match(line) and not line.startswith((" ", "]", "}"))]
    if lines and KEY.match(lines[0]) and 2 * keys >= len(lines) and len(others) <= len(lines) // 10:
        return "YAML"
    return "a file of settings" if 4 * sum(map(bool, map(SETTING.match, lines))) > 3 * len(lines) else ""
