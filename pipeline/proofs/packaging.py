"""Unpacks a proof bundle from whatever it was sent in: a ZIP file, gzip, another tar archive or its own web page.

Packaging is not signed, so a problem with it is never a verdict on the recording. Unpacked data goes to unnamed
temporary files; it is still encrypted. The auditor's page (page/packaging.mjs) implements the same rules with the same
messages. Source: "Packaging" in docs/internals/formats.md.
"""

import binascii
import html
import mmap
import re
import tempfile
import zlib
from base64 import b64decode
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from pipeline.proofs import html_page, repacked
from pipeline.proofs.archive import VERSION_NAME, VERSION_READ, Entry, excerpt_files, header, optional_files
from pipeline.proofs.mapped_files import PIECE_BYTES, read_pieces
from pipeline.proofs.repacked import PackagingCause
from pipeline.proofs.zip_directory import ZipMember, zip_members

LAYERS_MAX: Final = 4
GROWTH_MAX: Final = 2
"""How many times the size of the file one layer may unpack to, plus SLACK_BYTES. Encrypted chunks do not compress."""
SLACK_BYTES: Final = 64_000_000
"""The allowance for a bundle's records, which do compress."""
RECORD_GROWTH_MAX: Final = 100
"""A small file's allowance is only this many times its size, which keeps the work in proportion to the file."""

_BLOCK: Final = 512
_ARCHIVE_NAME: Final = re.compile(r"\.(tar|tgz|gz|zip)\Z")
_DOCUMENT_NAME: Final = re.compile(r"\.((doc|xls|ppt)[xm]|od[tspg]|pages|numbers|epub)\Z")
"""Documents that are ZIP files, such as a cover letter."""
EMBEDDED_MARK: Final = html_page.EMBEDDED_MARK
BESIDE_MARK: Final = html_page.BESIDE_MARK
_UNSUPPORTED: Final = {
    b"\xfd7zXZ\0": "xz",
    b"BZh": "bzip2",
    b"\x28\xb5\x2f\xfd": "zstd",
    b"7z\xbc\xaf": "7-Zip",
    b"Rar!": "RAR",
}
EMPTY_PAGE: Final = "it is a verification page that contains no proof bundle: use the tar file that came with it"
SAVED_EMPTY: Final = (
    "it is a copy that a browser saved without the proof bundle, so the verdict in it is only old text: "
    "use the file that you first received, or ask the sender for it again"
)
_NESTED: Final = f"it is packed more than {LAYERS_MAX} times: unpack it yourself"
_DISGUISED: Final = "it has the name and the code of a web page, but is no proof page: ask for the original file"


class _EmptyPageError(repacked.PackagingError):
    """A proof page holds no bundle."""


@dataclass(frozen=True, slots=True)
class Unpacked:
    """The result of unpacking a file."""

    data: memoryview
    """The bundle, unverified. A file that is no known container is passed on as it is."""
    layers: tuple[str, ...] = ()
    """The containers that were removed, from the outside: "zip", "gzip", "tar" or "page"."""
    problem: str | None = None
    """Why the file cannot be unpacked. If so, `data` is empty."""
    members: tuple[str, ...] = ()
    """The path of the file that was taken from each archive, from the outside. These names are not signed."""
    pages: tuple[Entry, ...] = ()
    """The web pages that were around the bundle or beside it in an archive."""
    others: tuple[str, ...] = ()
    """The paths of the archives' other files."""
    cause: PackagingCause | None = None
    """The kind of the `problem`."""


def unpack_bundle(file: memoryview, name: str = "") -> Unpacked:
    """Remove the packaging of the file with this name. Raises OSError if a temporary file cannot be written."""
    layers = list[str]()
    members = list[str]()
    pages = list[Entry]()
    others = list[Entry]()
    data, problem, cause = file, None, None
    most = min(SLACK_BYTES, RECORD_GROWTH_MAX * len(file)) + GROWTH_MAX * len(file)
    try:
        while True:
            kind = _kind_of(data)
            if kind == "page":
                pages.append(Entry(name, data))
            _refuse_if(kind != "page" and html_page.has_script(name, data), _DISGUISED)
            if kind is None or (inner := _unwrap(kind, data, most, others)) is None:
                break
            _refuse_if("page" in layers, html_page.AMBIGUOUS)  # each release's page would unpack it by its own rules
            _refuse_if(len(layers) == LAYERS_MAX, _NESTED, PackagingCause.PACKED)
            layers.append(kind)
            if isinstance(inner, Entry):
                members.append(inner.name)
                name, data = inner.name, inner.data
            else:
                name, data = name.removesuffix(".gz") if kind == "gzip" else "", inner
    except repacked.PackagingError as error:
        data, problem, cause, members = memoryview(b""), str(error), error.cause, []
    pages += [other for other in others if html_page.is_page(other.data)]
    names = tuple(other.name for other in others)
    return Unpacked(data, tuple(layers), problem, tuple(members), tuple(pages), names, cause)


def _refuse_if(condition: bool, problem: str, cause: PackagingCause = PackagingCause.DAMAGED) -> None:
    if condition:
        raise repacked.PackagingError(problem, cause)


def name_beside(page: memoryview) -> str:
    """Return the name of the bundle that was written beside a page, if it states one. Raises PackagingError."""
    return html.unescape(html_page.read_slots(page).get("beside", b"").decode(errors="replace"))


def _kind_of(data: memoryview) -> str | None:
    start = bytes(data[:_BLOCK])
    if repacked.is_tar_header(start):
        return "tar"
    if start.startswith(b"\x1f\x8b\x08"):
        return "gzip"
    if start.startswith(b"PK\3\4"):
        return "zip"
    unsupported = next((name for magic, name in _UNSUPPORTED.items() if start.startswith(magic)), None)
    return unsupported or ("page" if html_page.is_page(data) else None)


def _unwrap(kind: str, data: memoryview, most: int, others: list[Entry]) -> memoryview | Entry | None:
    """Return the content or the chosen member of one container, or None if `data` is a bundle as Lucid writes it.

    The other files of an archive are added to `others`.
    """
    match kind:
        case "tar":
            return _from_tar(data, most, others)
        case "gzip":
            return _spool(_inflate(data, "gzip file", wbits=31), most)
        case "zip":
            files = repacked.by_name(_zip_files(data, most))
            extracted = repacked.bundle_files(files)
            return _only_bundle(files, others) if extracted is None else _spool(repacked.encode_bundle(extracted), most)
        case "page":
            return _from_page(data)
        case _:
            raise repacked.PackagingError(f"it is packed with {kind}: unpack it first", PackagingCause.PACKED)


def _from_tar(data: memoryview, most: int, others: list[Entry]) -> memoryview | Entry | None:
    try:
        listed = list(repacked.tar_files(data))
    except repacked.PackagingError:
        if _starts_as_bundle(data):
            return None  # nobody repacked it, so the verifier reports where it is damaged
        raise
    if _starts_as_bundle(data):
        version = bytes(listed[0].data[:VERSION_READ])
        if optional_files(version) is None and excerpt_files(version) is None:
            return None  # the verifier reports the unknown layout
    files = repacked.by_name(listed)
    extracted = repacked.bundle_files(files)
    if extracted is None:
        return _only_bundle(files, others)
    return None if repacked.is_encoded_as(data, extracted) else _spool(repacked.encode_bundle(extracted), most)


def _starts_as_bundle(data: memoryview) -> bool:
    size = bytes(data[124:135])
    return re.fullmatch(rb"[0-7]{11}", size) is not None and data[:_BLOCK] == header(VERSION_NAME, int(size, 8))


def _is_candidate(name: str, data: memoryview) -> bool:
    """Return whether a reader could take a file for the bundle, even if it is damaged. `name` is in lower case."""
    kind = _kind_of(data)
    if kind == "zip":
        return not _DOCUMENT_NAME.search(name)
    if kind not in {None, "page"} or _ARCHIVE_NAME.search(name):
        return True
    if bytes(data[257:263]) == b"ustar\0" or data[: len(VERSION_NAME) + 1] == f"{VERSION_NAME}\0".encode():
        return True
    if kind is None and not html_page.has_script(name, data):
        return False
    try:
        _from_page(data)
    except repacked.PackagingError as error:
        return not isinstance(error, _EmptyPageError)
    return True


def _only_bundle(files: Mapping[str, memoryview], others: list[Entry]) -> Entry:
    """Return the one file that may hold a bundle."""
    bundles = [Entry(name, data) for name, data in files.items() if _is_candidate(name.lower(), data)]
    if not bundles:
        raise repacked.PackagingError(
            "the archive contains no proof bundle: unpack it, and check its files one by one", PackagingCause.NO_PROOF
        )
    if len(bundles) > 1:
        raise repacked.PackagingError(
            "the archive contains several bundles or archives: unpack it, and check them one by one",
            PackagingCause.PACKED,
        )
    others += [Entry(name, data) for name, data in files.items() if name != bundles[0].name]
    return bundles[0]


def _from_page(page: memoryview) -> memoryview:
    text = html_page.read_slots(page)["carried"].translate(None, b" \t\n")
    if not text:
        # Earlier pages gave this link an address only if they held a bundle, and Chromium saves it.
        links = (token.attributes for token in html_page.tokens(html_page.page_text(page)))
        had_bundle = any(link.get(b"download") == b"proof.tar" and b"href" in link for link in links)
        raise _EmptyPageError(SAVED_EMPTY if had_bundle else EMPTY_PAGE, PackagingCause.NO_PROOF)
    if len(text) % 4 or b"=" in text[:-2]:
        raise repacked.damaged("web page")
    try:
        return memoryview(b64decode(text, validate=True))
    except binascii.Error:
        raise repacked.damaged("web page") from None


def _inflate(data: memoryview, container: str, wbits: int) -> Iterator[bytes]:
    inflater = zlib.decompressobj(wbits)
    try:
        for piece in read_pieces(data):
            pending = bytes(piece)
            while pending:
                yield inflater.decompress(pending, PIECE_BYTES)
                if inflater.unused_data:
                    raise repacked.damaged(container)
                pending = inflater.unconsumed_tail
        yield inflater.flush()
    except zlib.error:
        raise repacked.damaged(container) from None
    if not inflater.eof:
        raise repacked.damaged(container)


def _zip_files(data: memoryview, most: int) -> Iterator[Entry]:
    members = zip_members(data)
    if sum(member.size for member in members) > most:
        raise _too_large()
    content = _spool((piece for member in members for piece in _zip_content(data, member)), most)
    at = 0
    for member in members:
        yield Entry(member.name, content[at : at + member.size])
        at += member.size


def _zip_content(data: memoryview, member: ZipMember) -> Iterator[bytes | memoryview]:
    packed = data[member.start : member.stop]
    pieces = _inflate(packed, "ZIP file", wbits=-15) if member.is_deflated else read_pieces(packed)
    size = crc = 0
    for piece in pieces:
        size += len(piece)
        if size > member.size:
            break
        crc = zlib.crc32(piece, crc)
        yield piece
    if (size, crc) != (member.size, member.crc):
        raise repacked.damaged("ZIP file")


def _too_large() -> repacked.PackagingError:
    return repacked.PackagingError("it unpacks to far more data than a bundle of its size: ask for the original file")


def _spool(parts: Iterable[bytes | memoryview], most: int) -> memoryview:
    """Write parts to a temporary file and map it. The file disappears with the last reference to the view."""
    with tempfile.TemporaryFile() as file:
        for part in parts:
            if file.tell() + len(part) > most:
                raise _too_large()
            file.writelines(read_pieces(memoryview(part)))
        file.flush()
        return memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) if file.tell() else b"")
