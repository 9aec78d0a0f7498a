"""Finds the texts of the guest's viewer for the gettext catalogues."""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from html.parser import HTMLParser
from pathlib import Path
from typing import Final

from node.sharing.policies.policy import DAYS
from pipeline.proofs.rights import RIGHT_NAMES

ROOT: Final = Path(__file__).parent.parent
SOURCES: Final = ROOT / "node" / "sharing" / "page" / "src"
SCRIPTS: Final = (*sorted(SOURCES.rglob("*.ts")), ROOT / "pipeline" / "proofs" / "page" / "policy.mjs")
ATTRIBUTES: Final = frozenset({"aria-label", "data-empty", "placeholder", "title"})
_SKIPPED: Final = frozenset({"code", "noscript", "script", "style"})
_VOID: Final = frozenset({"input", "link", "meta"})
_LITERAL: Final = r'"(?:[^"\\\n]|\\.)*"'
CALL: Final = re.compile(rf"\b_\(\s*({_LITERAL}(?:\s*\+\s*{_LITERAL})*)|\bngettext\(\s*({_LITERAL}),\s*({_LITERAL})")
"""Babel's extractor for JavaScript misses a call among the arguments of another."""


@dataclass(slots=True)
class _OpenElement:
    """An element whose end tag is still to come."""

    tag: str
    text: str = ""
    children: int = 0
    has_text: bool = False


class _PageTexts(HTMLParser):
    """Collects the texts of a page by the rules of language/static-texts.ts."""

    def __init__(self) -> None:
        super().__init__()
        self.texts: list[str] = []
        self._open = [_OpenElement("")]

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.texts += [value for name, value in attrs if name in ATTRIBUTES and value]
        parent = self._open[-1]
        parent.text += f"{{{parent.children}}}"
        parent.children += 1
        if tag not in _VOID:
            self._open.append(_OpenElement(tag))

    def handle_data(self, data: str) -> None:
        self._open[-1].text += data
        self._open[-1].has_text |= bool(data.strip())

    def handle_endtag(self, tag: str) -> None:
        is_skipped = any(element.tag in _SKIPPED for element in self._open)
        closed = self._open.pop()
        if closed.has_text and not is_skipped:
            self.texts.append(closed.text)


def page_texts(html: str) -> list[str]:
    """Return a page's texts and the attributes that are read. {0}, {1} and so on stand for an element's children."""
    parser = _PageTexts()
    parser.feed(html)
    return parser.texts


def script_texts(source: str) -> Iterator[str | tuple[str, str]]:
    """Yield the literals that a script passes to `_` and `ngettext`."""
    for text, singular, plural in CALL.findall(source):
        if text:
            yield "".join(map(json.loads, re.findall(_LITERAL, text)))
        else:
            yield json.loads(singular), json.loads(plural)


def viewer_texts() -> Iterator[tuple[str | tuple[str, ...], str]]:
    """Yield each text of the viewer, with its plural if it has one, and the name of its file."""
    for text in page_texts((SOURCES / "page.html").read_text()):
        yield text, "page.html"
    for file in SCRIPTS:
        for message in script_texts(file.read_text()):
            yield message, file.name
    for name in (*RIGHT_NAMES, *DAYS):
        yield name, "policy.mjs"
