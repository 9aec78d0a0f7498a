"""Proof pages of both layouts, and seeded edits with which a sender could try to show a browser other evidence."""

import random
import re
import tarfile
from base64 import b64encode
from functools import cache
from pathlib import Path

from node.sessions.export.proof_page import empty_page
from pipeline.proofs.packaging import EMBEDDED_MARK

ELEMENTS = (
    "textarea title style xmp iframe noembed noframes noscript template script select table svg math object frameset"
)
WRAPPERS = [
    *((f"<{name}>", f"</{name}>") for name in ELEMENTS.split()),
    *[("<!--", "-->"), ("<!--", "--!>"), ("<!-->", "-->"), ("<!--->", "-->"), ("<!--", "-- >"), ("<![CDATA[", "]]>")],
    *[("<p title='", "'>"), ("<p title=", ">"), ("<?x ", "?>"), ("<!x ", ">"), ("</ ", ">"), ("<plaintext>", "")],
    *[("<script><!--<script>", "</script>"), ("<select><style><!--</style>", "-->"), ("<svg><script>", "</script>")],
    *[("<script/>", "</script\f>"), ("<TITLE>", "</titles>"), ('<template shadowrootmode="open">', "</template>")],
]
DECOYS = [
    '<template id="carried">{}</template>',
    "<template id=carried>{}</template>",
    "<TEMPLATE\nID = 'carried'>{}</TEMPLATE>",
    '<template/id="carried">{}</template>',
    '<template id="c&#97;rried">{}</template>',
    '<template a=""id="carried">{}</template>',
    '<template id="carried" id="other">{}</template>',
    '<template id="other" id="carried">{}</template>',
    '<template id="car\x1b(Bried">{}</template>',
    "<form id=carried><output name=content>{}</output></form>",
    '<script type="text/plain" id=enclosed><template id="carried">{}</template></script>',
    '<a id=enclosed>&lt;template id="carried">{}</a>',
]
LITTER = [
    *(
        "<p>External</p>",
        "a < b",
        "<br/>",
        "<b>",
        "</div>",
        "<!---->",
        "\0",
        "\r",
        "\f",
        "&#66;",
        "ä",
        "<",
        "</script>",
    ),
    (
        '<lucid-page><template shadowrootmode="open">'
        '<iframe title="Lucid" part="view" allowfullscreen=""></iframe></template>'
    ),
    *('<meta charset="iso-2022-jp">', '<meta charset="iso-2022-kr">', '<body id="carried">', "<table>", "<select>"),
]


@cache
def released_page() -> bytes:
    """Return the page of 0.2.0, whose layout all releases up to 0.5.0 share."""
    with tarfile.open(Path(__file__).parents[1] / "released" / "7bd35fb-source.tar.xz") as archive:
        return archive.extractfile("pipeline/proofs/page/verify.html").read()


def layouts() -> dict[str, bytes]:
    return {"released": released_page(), "current": empty_page()}


def filled(page: bytes, bundle: bytes) -> bytes:
    return page.replace(EMBEDDED_MARK, EMBEDDED_MARK + b64encode(bundle), 1)


def edited_pages(page: bytes, bundle: bytes, other: bytes, count: int) -> list[bytes]:
    """Return pages with `bundle` and a few edits each, some of which add `other`. They have no code, for speed."""
    bare = re.sub(r"<(script|style)>.*?</\1>", r"<\1></\1>", filled(page, bundle).decode(), flags=re.DOTALL)
    rng = random.Random(84)
    pages = []
    for _ in range(count):
        text = bare
        for _ in range(rng.choice([1, 1, 2, 3])):
            text = _edit(text, b64encode(other).decode(), rng)
        encoding = rng.choice(["utf-8"] * 5 + ["utf-8-sig", "utf-16"])
        pages.append(text.encode(encoding))
    return pages


def _edit(text: str, other: str, rng: random.Random) -> str:
    slot = re.search(r'<template id="carried">([^<]*)(</template>)?', text) or re.search("()", text)
    edges = [0, len(text), *(tag.start() for tag in re.finditer("<(?:title|body|main|script|/main|/body)", text))]
    at = rng.choice([*edges, slot.start(), slot.end(), slot.start(1), slot.end(1)])
    start, end = rng.choice(WRAPPERS)
    decoy = rng.choice(DECOYS).format(other)
    match rng.randrange(6):
        case 0:
            first, last = sorted([at, rng.choice(edges)])
            return text[:first] + start + text[first:last] + end + text[last:]
        case 1:  # hide the original, and add a rival
            return text[: slot.start()] + start + slot[0] + end + decoy + text[slot.end() :]
        case 2:
            added = decoy
        case 3:
            added = start + rng.choice([decoy, "note"]) + end
        case _:
            added = rng.choice(LITTER)
    return text[:at] + added + text[at:]
