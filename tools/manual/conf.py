"""Sphinx's settings. The Markdown has no directives, so that it reads the same in the repository."""

import re
import sys
import tomllib
from pathlib import Path
from typing import Any

from docutils import nodes
from pygments.lexers.special import TextLexer
from sphinx import addnodes
from sphinx.application import Sphinx

sys.path.insert(0, str(Path(__file__).parents[2]))
from tools.manual.build import ROOT, source_files

project = "Lucid"
release = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]["version"]
extensions = ["myst_parser"]
root_doc = "docs/README"
_PAGES = [file.relative_to(ROOT).as_posix() for file in source_files() if file.suffix == ".md"]
include_patterns = _PAGES
exclude_patterns = [".*", "build", "dist"]
myst_heading_anchors = 6
highlight_language = "none"
smartquotes = False  # it would turn an option's two hyphens into a dash

html_title = f"Lucid {release} manual"
html_theme = "theme"
html_theme_path = ["."]
html_additional_pages = {"index": "index.html"}
html_use_index = html_copy_source = html_show_copyright = False


def _prepare_page(_app: Sphinx, name: str, source: list[str]) -> None:
    """Add the table of contents, which follows the links of the first page. Other pages are reached from those."""
    if name != root_doc:
        source[0] = f"---\norphan: true\n---\n{source[0]}"
        return
    for section in source[0].split("\n## ")[1:]:
        pages = "\n".join(dict.fromkeys(re.findall(r"\]\(([^)#:]+\.md)\)", section)))
        source[0] += f"\n```{{toctree}}\n:hidden:\n:caption: {section.splitlines()[0]}\n\n{pages}\n```\n"


def _add_anchors(_app: Sphinx, document: nodes.document) -> None:
    """Give each heading the anchor that it has in the repository, by which the product links to it."""
    for section in document.findall(nodes.section):
        if (anchor := section.get("slug")) and anchor not in section["ids"] and anchor not in document.ids:
            section["ids"].append(anchor)


def _unlink_source(_app: Sphinx, document: nodes.document) -> None:
    """Keep only the text of a link to source code, which Sphinx would copy into the manual."""
    for link in [*document.findall(addnodes.download_reference)]:
        link.replace_self(link.children)


def _make_scrolling_focusable(_app: Sphinx, _name: str, _template: str, context: dict[str, Any], _tree: object) -> None:
    """Code and tables scroll sideways, which takes the focus if there is no mouse."""
    if "body" in context:
        context["body"] = re.sub(r"<(pre|table)\b", r'<\1 tabindex="0"', context["body"])


def setup(app: Sphinx) -> dict[str, Any]:
    """Register the handlers. Sphinx treats this file as an extension."""
    app.add_lexer("record", TextLexer)  # the notation of the formats
    app.connect("source-read", _prepare_page)
    app.connect("doctree-read", _add_anchors)
    app.connect("doctree-read", _unlink_source, priority=100)
    app.connect("html-page-context", _make_scrolling_focusable)
    return {"parallel_read_safe": True}
