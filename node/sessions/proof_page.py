"""The auditor's page (pipeline/proofs/page): empty, or with a bundle in it, which it checks as soon as it is opened."""

from base64 import b64encode
from collections.abc import Iterable
from importlib.resources import files
from typing import Final

from node.console import size
from node.exits import UsageError

PAGE: Final = files("pipeline.proofs") / "page" / "verify.html"
CARRIED_BYTES_MAX: Final = 50_000_000
"""A browser holds it in memory several times over."""
_PLACE: Final = b'<template id="carried">'


def page_with(parts: Iterable[bytes]) -> bytes:
    """The page that carries the bundle of these parts; raises Usage for one that is too large."""
    data = bytearray()
    for part in parts:
        data += part
        if len(data) > CARRIED_BYTES_MAX:
            raise UsageError(
                f"a page carries a bundle of {size(CARRIED_BYTES_MAX)} at the most: leave the chunks out, or have the page "
                "beside the bundle, by `lucid-node export SESSION --out FILE --page`"
            )
    return PAGE.read_bytes().replace(_PLACE, _PLACE + b64encode(data), 1)
