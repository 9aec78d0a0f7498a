"""Finds the bundle in a proof page, and refuses a page in which a browser could find another one.

Only a part of HTML is accepted, which every browser splits into the same elements. The auditor's page
(page/html_page.mjs) implements the same rules. Source: "Proof pages" in docs/internals/formats.md.
"""

import codecs
import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from pipeline.proofs.repacked import PackagingError, damaged

PAGE_BYTES: Final = 150_000_000
"""The size of the largest page. It is enough for the largest embedded bundle in base64 and UTF-16."""
EMBEDDED_MARK: Final = b'<template id="carried">'
BESIDE_MARK: Final = b'<template id="beside">'
SLOT: Final = re.compile(rb'<template id="(carried|beside|remarks)">([^<]*)</template>')
"""An element that `export` fills in. Everything else is the same in all pages of a release."""
AMBIGUOUS: Final = "the web page was changed, so a browser could find other evidence in it: ask for the original file"

_START_BYTES: Final = 4096
_MAIL_HEADER: Final = re.compile(rb"^(?:mime-version|content-type|received|return-path):", re.IGNORECASE | re.MULTILINE)
_ATTRIBUTE: Final = re.compile(
    rb"""[ \t\n]+([^\0- "'<>/=]+)(?:[ \t\n]*=[ \t\n]*(?:"([^"]*)"|'([^']*)'|([^\0- "'<>=]+)))?"""
)
_TOKEN: Final = re.compile(
    rb"(?P<text>[^<]+|<(?![a-z!/?]))|<!--(?:-?>|.*?--!?>)|<!(?!--)[^>]*>"
    rb"|<(?P<name>/?[a-z][^\0- />]*)(?P<attributes>(?:" + _ATTRIBUTE.pattern + rb"){0,64})[ \t\n]*/?>",
    re.IGNORECASE | re.DOTALL,
)
_RAW_TEXT: Final = frozenset(b"script style title textarea xmp iframe noembed noframes noscript template".split())
_MARKUP: Final = re.compile(rb'<(?!/?(?:p|code)(?: class="bad")?>)[a-z!/?]', re.IGNORECASE)
"""What must not be in raw text, because browsers read that as markup in some places. One release has a paragraph."""
_OTHER_SYNTAX: Final = frozenset({b"svg", b"math", b"frameset", b"plaintext"})
_SLOT_IDS: Final = frozenset({b"carried", b"beside", b"remarks", b"enclosed"})
_SAVED_FRAME: Final = (
    b'<template shadowrootmode="open"><iframe title="Lucid" part="view" allowfullscreen=""></iframe></template>'
)
"""What Chromium saves of the frame that the page's script creates."""
_OTHER_CHARSET: Final = re.compile(rb"&(?!#39;)|charset(?!=[\"']?(?:utf-?(?:8|16)|unicode))", re.IGNORECASE)


class HtmlToken(NamedTuple):
    """A tag or a run of text."""

    name: bytes
    """The tag's name in lower case, after a slash for an end tag. It is empty for text."""
    attributes: dict[bytes, bytes]
    text: bytes
    """The text, or the content of an element such as a script, which holds no other elements."""
    source: bytes
    """The tag as it is written."""


def is_mail(data: memoryview) -> bool:
    """Return whether a file starts like an e-mail message, or like a web archive, which has the same form."""
    start = _as_utf8(data[:_START_BYTES])
    return b"\0" not in start and _MAIL_HEADER.search(start) is not None


def page_text(data: memoryview) -> bytes:
    """Return a file as UTF-8 with the line ends that a browser sees."""
    return _as_utf8(data[:PAGE_BYTES]).replace(b"\r\n", b"\n").replace(b"\r", b"\n")


def is_page(data: memoryview) -> bool:
    """Return whether a file is text with the place for a bundle."""
    return b"\0" not in _as_utf8(data[:_START_BYTES]) and not is_mail(data) and EMBEDDED_MARK in page_text(data)


def has_script(name: str, data: memoryview) -> bool:
    """Return whether a file has the name of a web page, and a script that a browser might run."""
    is_named = re.search(r"\.(x?html?|mht(ml)?|svg)\Z", name.lower()) is not None
    return is_named and re.search(rb"<script", page_text(data), re.IGNORECASE) is not None


def _as_utf8(data: memoryview) -> bytes:
    if bytes(data[:2]) in {codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE}:
        return str(data, "utf-16", "replace").encode()
    return bytes(data).removeprefix(codecs.BOM_UTF8)


def tokens(text: bytes) -> Iterator[HtmlToken]:
    """Yield the tags and the text of a page, without comments. Raises PackagingError for other syntax."""
    _ensure(b"\0" not in text and b"\x1b" not in text)  # they let a browser choose another encoding
    at = 0
    while at < len(text):
        match = _TOKEN.match(text, at)
        if match is None:
            raise damaged("web page") if text.find(b">", at) < 0 else PackagingError(AMBIGUOUS)
        at = match.end()
        if match["text"]:
            yield HtmlToken(b"", {}, match["text"], b"")
        elif match["name"]:
            name, content = match["name"].lower(), b""
            _ensure(name not in _OTHER_SYNTAX and not (name == b"meta" and _OTHER_CHARSET.search(match[0])))
            if name in _RAW_TEXT:
                content = _raw_text(name, text, at)
                at += len(content)
            elif name == b"lucid-page" and text.startswith(_SAVED_FRAME, at):
                at += len(_SAVED_FRAME)
            pairs = reversed(_ATTRIBUTE.findall(match["attributes"]))  # of two with one name, the first counts
            yield HtmlToken(name, {key.lower(): b"".join(value) for key, *value in pairs}, content, match[0])


def _raw_text(name: bytes, text: bytes, start: int) -> bytes:
    end = re.compile(b"</" + name + rb"[ \t\n\f/>]", re.IGNORECASE).search(text, start)
    content = text[start : end.start() if end else None]
    if end is None and (name != b"script" or EMBEDDED_MARK in content):
        raise damaged("web page")
    _ensure(b"<!--" not in content if name == b"script" else not _MARKUP.search(content))
    return content


def read_slots(data: memoryview) -> dict[str, bytes]:
    """Return the content of a page's slots by their IDs. Raises PackagingError."""
    if len(data) > PAGE_BYTES:
        raise PackagingError("the web page has more than 150 MB, which no proof page has: ask for the original file")
    text = page_text(data)
    _ensure(text.count(EMBEDDED_MARK) == 1)  # earlier readers take the first one
    holders = list[HtmlToken]()
    for token in tokens(text):
        identifier = token.attributes.get(b"id", b"")
        _ensure(b"&" not in identifier)
        if identifier in _SLOT_IDS:
            holders.append(token)
    if [(token.name, token.attributes[b"id"]) for token in holders] == [(b"script", b"enclosed")]:
        written = holders[0].text
    else:
        _ensure(b'id="enclosed"' not in text and all(token.name == b"template" for token in holders))
        written = b"".join(token.source + token.text + b"</template>" for token in holders)
    slots = SLOT.findall(written)
    contents = {name.decode(): content for name, content in slots}
    _ensure(len(contents) == len(slots) and "carried" in contents and not SLOT.sub(b"", written).strip(b" \t\n"))
    return contents


def _ensure(condition: bool) -> None:
    if not condition:
        raise PackagingError(AMBIGUOUS)
