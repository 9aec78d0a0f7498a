"""The auditor's page (pipeline/proofs/page), empty or with an embedded bundle that it verifies when it is opened."""

from base64 import b64encode
from collections.abc import Iterable
from importlib.resources import files
from typing import Final

from node.console import size
from node.exits import UsageError

PAGE: Final = files("pipeline.proofs") / "page" / "verify.html"
EMBEDDED_BYTES_MAX: Final = 50_000_000
"""The size limit of an embedded bundle. A browser holds several copies of it in memory."""
_PLACE: Final = b'<template id="carried">'


def page_with(parts: Iterable[bytes]) -> bytes:
    """Return the page with a bundle embedded. Raises UsageError if the bundle is too large."""
    data = bytearray()
    for part in parts:
        data += part
        if len(data) > EMBEDDED_BYTES_MAX:
            raise UsageError(
                f"a page can embed a bundle of at most {size(EMBEDDED_BYTES_MAX)}: omit the chunks, "
                "or write the page beside the bundle with `lucid-node export SESSION --out FILE --page`"
            )
    return PAGE.read_bytes().replace(_PLACE, _PLACE + b64encode(data), 1)
