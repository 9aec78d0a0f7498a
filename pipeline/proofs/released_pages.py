"""Tells whether the page around a bundle is one that Lucid released, and so shows what it has verified.

A page is compared by a digest of its elements, which ignores what cannot run, restyle the verdict or cover it. The
digests of earlier releases are stored, so the way to compute them must never change. Source: "Released pages" in
docs/internals/formats.md.
"""

import html
import re
from collections.abc import Iterator
from dataclasses import dataclass
from hashlib import sha256
from importlib.resources import files
from typing import Final, Literal

from pipeline.proofs.html_page import SLOT, HtmlToken, page_text, read_slots, tokens
from pipeline.proofs.repacked import PackagingError

BANNER_CHARACTERS_MAX: Final = 600
BANNER_ELEMENTS_MAX: Final = 12
THIS_VERSION: Final = "this version"

_FOLDER: Final = files("pipeline.proofs") / "page"
_OTHER_FORMAT: Final = re.compile(r"\.(xht(ml?)?|xml|xslt?|svgz?|mht(ml)?|eml)\Z", re.IGNORECASE)
"""The names of files that a browser does not read as HTML. What is a comment in HTML can be code there."""
_IMPLIED: Final = re.compile(
    rb'</?(html|head|body)( lang="[a-z-]+")?>|<meta charset="utf-(8|16)">'
    rb'|<meta content="text/html; ?charset=utf-(8|16)" http-equiv="content-type">',
    re.IGNORECASE,
)
"""The tags that browsers and editors add or drop when they save a page."""
_VOID: Final = frozenset({b"meta", b"input", b"br", b"hr"})
_PLAIN_ELEMENTS: Final = frozenset(b"div p span b strong i em u br hr table tbody tr td".split())
_LENGTH: Final = rb"(0|1?[0-9](\.[0-9]+)?p[xt])"
_PLAIN_STYLE: Final = re.compile(
    rb"(color|background(-color)?|border(-(color|style|width|top|right|bottom|left))?|padding|text-align"
    rb"|font-weight) ?:( ?(#[0-9a-f]+\b|[a-z]+\b|" + _LENGTH + rb"\b)){1,4}"
    rb"|font-size ?: ?" + _LENGTH + rb"|font-family ?:[a-z ,'-]+|width ?: ?100%|",
    re.IGNORECASE,
)


@dataclass(frozen=True, slots=True)
class PageCheck:
    """What is known about the page that came with a bundle."""

    file: str
    status: Literal["released", "saved", "unknown"]
    """A "saved" page looks like a browser's copy of an earlier release's page, which keeps an old verdict."""
    release: str | None = None
    """The version that wrote a released page, or "this version"."""
    banner: str = ""
    """Plain text that was added to a released page."""

    @property
    def is_released(self) -> bool:
        """Whether a browser runs Lucid's own code on this file, and nothing else."""
        return self.status == "released"


def check_page(name: str, data: memoryview) -> PageCheck:
    """Compare a page with those of all releases."""
    try:
        read_slots(data)
        digest, banner = page_digest(data)
        releases = {page_digest(memoryview((_FOLDER / "verify.html").read_bytes()))[0]: THIS_VERSION}
        release = (releases | released_digests()).get(digest)
        if release is not None and len(banner) <= BANNER_CHARACTERS_MAX and not _OTHER_FORMAT.search(name):
            return PageCheck(name, "released", release, banner)
        return PageCheck(name, "saved" if any(map(_is_result, tokens(page_text(data)))) else "unknown")
    except PackagingError:
        return PageCheck(name, "unknown")


def released_digests() -> dict[str, str]:
    """Return the version of each released page, by its digest."""
    lines = (_FOLDER / "released.txt").read_text(encoding="utf-8").splitlines()
    return {line.split()[0]: line.split()[1] for line in lines if not line.startswith("#")}


def page_digest(data: memoryview) -> tuple[str, str]:
    """Return the digest of a page without its slots and its banner, and the banner's text. Raises PackagingError."""
    digest, banner = sha256(), bytearray()
    for token, is_banner in _mark_banner(token for token in tokens(page_text(data)) if not _is_implied(token)):
        if is_banner:
            banner += token.text
        elif not token.name:
            digest.update(b"".join(token.text.split()).replace(b"<", b"&lt;"))
        elif token.name in {b"template", b"title"}:  # the script sets the title, in the reader's language
            digest.update(_tag(token))
        elif token.attributes.get(b"id") == b"enclosed":
            digest.update(_tag(token) + b"".join(SLOT.sub(rb"<\1>", token.text).split()))
        else:
            digest.update(_tag(token) + token.text)
    return digest.hexdigest(), " ".join(html.unescape(banner.decode(errors="replace")).split())


def _mark_banner(page: Iterator[HtmlToken]) -> Iterator[tuple[HtmlToken, bool]]:
    """Yield each token, and whether it is plain text or formatting that is outside the page's own elements."""
    depth = elements = 0
    opened = list[bytes]()
    for token in page:
        if depth == 0 and not token.name:
            yield token, True
        elif depth == 0 and opened and token.name == b"/" + opened[-1]:
            opened.pop()
            yield token, True
        elif depth == 0 and elements < BANNER_ELEMENTS_MAX and _is_plain(token):
            elements += 1
            opened += [] if token.name in _VOID else [token.name]
            yield token, True
        elif opened:
            break
        else:
            if token.name and token.name not in _VOID:
                depth += -1 if token.name.startswith(b"/") else 1
            yield token, False
    for name in opened:  # an element that is left open would restyle the page, so it counts as a part of it
        yield HtmlToken(name, {}, b"", b""), False


def _is_plain(token: HtmlToken) -> bool:
    declarations = token.attributes.get(b"style", b"").split(b";")
    return (
        token.name in _PLAIN_ELEMENTS
        and token.attributes.keys() <= {b"style", b"align", b"bgcolor", b"lang"}
        and all(_PLAIN_STYLE.fullmatch(b" ".join(declaration.split())) for declaration in declarations)
    )


def _tag(token: HtmlToken) -> bytes:
    pairs = sorted(token.attributes.items())
    return b"<%s%s>" % (
        token.name,
        b"".join(b' %s="%s"' % (key, _requote(value)) for key, value in pairs),
    )


def _requote(value: bytes) -> bytes:
    return value.replace(b'"', b"&quot;").replace(b"&#39;", b"'")


def _is_implied(token: HtmlToken) -> bool:
    return _IMPLIED.fullmatch(_tag(token)) is not None


def _is_result(token: HtmlToken) -> bool:
    return token.attributes.get(b"id") == b"result" and b"hidden" not in token.attributes
