"""The auditor's page (pipeline/proofs/page), empty or with a bundle inside it or beside it."""

import html
import time
from base64 import b64encode
from collections.abc import Iterable, Iterator
from importlib.resources import files
from typing import Final

from node.exits import UsageError
from node.files.zip_stream import ZipEntry, zip_parts
from node.text.console import size
from pipeline.proofs.packaging import BESIDE_MARK, EMBEDDED_MARK
from pipeline.proofs.remarks import Remarks

PAGE: Final = files("pipeline.proofs") / "page" / "verify.html"
EMBEDDED_BYTES_MAX: Final = 50_000_000
"""The size limit of an embedded bundle. A browser holds several copies of it in memory."""
_REMARKS_MARK: Final = b'<template id="remarks">'


def fits_in_page(bundle_bytes: int) -> bool:
    """Return whether a bundle of this size can be embedded."""
    return bundle_bytes <= EMBEDDED_BYTES_MAX


def empty_page() -> bytes:
    """Return the page without a session. It opens any proof that the auditor chooses."""
    return PAGE.read_bytes()


def page_with(parts: Iterable[bytes], remarks: Remarks | None = None) -> bytes:
    """Return the page with a bundle embedded. Raises UsageError if the bundle is too large."""
    data = bytearray()
    for part in parts:
        data += part
        if not fits_in_page(len(data)):
            raise UsageError(
                f"a page can embed a bundle of at most {size(EMBEDDED_BYTES_MAX)}: omit the chunks, "
                "or write the page beside the bundle with `lucid-node export SESSION --out FILE --page`"
            )
    return b"".join(stream_page_with([bytes(data)], remarks))


def stream_page_with(parts: Iterable[bytes], remarks: Remarks | None = None) -> Iterator[bytes]:
    """Yield the page with a bundle that is known to fit, without holding the bundle in memory."""
    before, _, after = _page(remarks).partition(EMBEDDED_MARK)
    yield before + EMBEDDED_MARK
    rest = b""
    for part in parts:
        rest += part
        whole = len(rest) - len(rest) % 3  # base64 pads any other length
        yield b64encode(rest[:whole])
        rest = rest[whole:]
    yield b64encode(rest) + after


def page_beside(name: str, remarks: Remarks | None = None) -> bytes:
    """Return a page that asks for the bundle with this file name. Browsers let no page open a file by itself."""
    return _page(remarks).replace(BESIDE_MARK, BESIDE_MARK + html.escape(name).encode(errors="replace"), 1)


def zip_with_page(stem: str, parts: Iterable[bytes], remarks: Remarks | None = None) -> Iterator[bytes]:
    """Stream a ZIP file with the bundle `stem`.tar and its page `stem`.html, for a download of any size."""
    return stream_zip([(f"{stem}.html", [page_beside(f"{stem}.tar", remarks)]), (f"{stem}.tar", parts)])


def stream_zip(files: Iterable[tuple[str, Iterable[bytes]]]) -> Iterator[bytes]:
    """Stream an uncompressed ZIP file with these names and contents."""
    now = time.localtime()
    return zip_parts(ZipEntry(name, now, parts) for name, parts in files)


def _page(remarks: Remarks | None) -> bytes:
    encoded = b"" if remarks is None else b64encode(remarks.encode())
    return empty_page().replace(_REMARKS_MARK, _REMARKS_MARK + encoded, 1)
