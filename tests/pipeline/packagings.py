"""A bundle in the packagings that people send, made with real archivers, and in packagings that must be refused."""

import gzip
import io
import lzma
import subprocess
import tarfile
import warnings
import zipfile
from collections.abc import Iterable, Mapping
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

from node.sessions.export.proof_page import PAGE, page_with, zip_with_page
from node.wallet.handover import to_passphrase
from node.wallet.pairing import Cost
from pipeline.proofs.archive import HANDOVER, VERSION_NAME, layout
from pipeline.proofs.handover_record import Handover, sign_handover
from pipeline.proofs.packaging import SLACK_BYTES
from tests.pipeline.sessions import Made, archived, retold

PHRASE = "Grüße an die Prüferin"


def playable(made: Made, *, keep_tails: bool = False) -> bytes:
    """Return a bundle that PHRASE plays. The tails that `seal` invents are dropped, because playback checks them."""
    if not keep_tails:
        made = retold(made, heads=[replace(head, tails=()) for head in made.heads], ended=made.manifest.ended)
    recipient = to_passphrase(made.opening.session, made.terms.secret, PHRASE.encode(), Cost(1, 1 << 20))
    handover = sign_handover(Handover(made.opening.session, (recipient,)), made.terms.identity, made.opening)
    return archived(made.records() | {HANDOVER: handover} | made.parts() | {VERSION_NAME: layout([HANDOVER])})


def zipped(files: Iterable[tuple[str, bytes]], method: int = zipfile.ZIP_DEFLATED) -> bytes:
    out = io.BytesIO()
    with warnings.catch_warnings(action="ignore"), zipfile.ZipFile(out, "w", method) as archive:  # of duplicate names
        for name, data in files:
            archive.writestr(zipfile.ZipInfo(name), data, method)
    return out.getvalue()


def zipped_wide(files: Iterable[tuple[str, bytes]]) -> bytes:
    """Return a ZIP file with the ZIP64 records that one above 4 GB has."""
    with patch.object(zipfile, "ZIP64_LIMIT", 20):
        return zipped(files)


def tarred(files: Iterable[tuple[str, bytes]], kind: bytes = tarfile.REGTYPE) -> bytes:
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as archive:
        for name, data in files:
            member = tarfile.TarInfo(name)
            member.size, member.type = len(data), kind
            archive.addfile(member, io.BytesIO(data))
    return out.getvalue()


def readable(parts: Mapping[str, bytes], folder: Path) -> dict[str, tuple[bytes, list[str]]]:
    """Return packagings of a bundle's files by description, each with its layers. `folder` is for the archivers."""
    bundle, top = archived(parts), "a long name " * 8
    for name, data in {**parts, ".DS_Store": b"", "chunks/._video-00000000.sealed": b"x"}.items():
        (folder / top / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / top / name).write_bytes(data)

    def run(*command: str) -> bytes:
        return subprocess.run(command, cwd=folder, check=True, capture_output=True).stdout

    letter = zipped([("word/document.xml", b"<p>Dear auditor</p>")])
    return {
        "gzip": (gzip.compress(bundle), ["gzip"]),
        "zip": (zipped([("proof.tar", bundle)]), ["zip"]),
        "ZIP64": (zipped_wide([("a/", b""), ("empty", b""), ("ä.tar", bundle)]), ["zip"]),
        "zip with a letter": (zipped([("a.docx", letter), ("a.html", PAGE.read_bytes()), ("a", bundle)]), ["zip"]),
        "zip of the web UI": (b"".join(zip_with_page("proof", [bundle[:999], bundle[999:]])), ["zip"]),
        "zip of the files": (zipped((f"x\\{name}", data) for name, data in reversed(parts.items())), ["zip"]),
        "page": (page_with([bundle]), ["page"]),
        "zipped page": (zipped([("proof.html", page_with([bundle]))]), ["zip", "page"]),
        "GNU tar": (run("tar", "--format=gnu", "-c", top), ["tar"]),
        "pax": (run("tar", "--format=pax", "-c", top), ["tar"]),
        "ustar": (run("tar", "--format=ustar", "-c", top), ["tar"]),
        "old tar": (run("tar", "--format=v7", "-c", "-C", top, "."), ["tar"]),
        "tar.gz of the files": (run("tar", "-cz", "-C", top, "."), ["gzip", "tar"]),
        "tar of the bundle": (tarred([("proof.tar", bundle)]), ["tar"]),
        "another order": (archived(reversed(parts.items())), ["tar"]),
        "filled to a block": (bundle + bytes(1024), ["tar"]),
    }


def refused(parts: Mapping[str, bytes]) -> list[tuple[bytes, str]]:
    """Return files that cannot be unpacked to one bundle, each with words of the reason."""
    bundle, files, page = archived(parts), list(parts.items()), page_with([archived(parts)])
    stored = zipped([("proof.tar", bundle)], zipfile.ZIP_STORED)
    locked = bytearray(stored)
    locked[6] = locked[stored.rindex(b"PK\1\2") + 8] = 1
    nested = bundle
    for _ in range(5):
        nested = gzip.compress(nested)
    zeros = bytes(SLACK_BYTES + 2_000_000)
    return [
        (zipped([("proof.tar", bundle), ("proof.tar", bundle)]), '"proof.tar" twice'),
        (tarred([*files, ("./manifest.json", b"{}")]), '"manifest.json" twice'),
        (archived([*files, files[-1]]), "twice"),
        (zipped([("a.tar", bundle), ("b.html", page)]), "several bundles"),
        (zipped([("proof.tar", b"nothing"), ("old/x.bin", bundle)]), "several bundles"),
        (tarred([("proof", b"?" + bundle[1:]), ("old/x.bin", bundle)]), "several bundles"),
        (zipped([("proof.html", b"?" + page[1:]), ("x", bundle)]), "several bundles"),
        (zipped([("a", gzip.compress(bundle)), ("b", bundle)]), "several bundles"),
        (zipped([("a", stored), ("b", bundle)]), "several bundles"),
        (stored + stored, "the ZIP file is incomplete"),
        (gzip.compress(bundle) + bytes(8), "the gzip file is incomplete"),
        (gzip.compress(bytes(10**6)), "far more data"),
        (zipped([("notes.txt", b"hello")]), "no proof bundle"),
        (tarred([*files, ("video.mp4", b"forged")]), 'with "video.mp4"'),
        (tarred([("proof.tar", b"")], tarfile.SYMTYPE), "the tar archive is incomplete"),
        (tarred(files)[:5000], "the tar archive is incomplete"),
        (tarred(files) + bundle, "the tar archive is incomplete"),
        (gzip.compress(bundle)[:-9], "the gzip file is incomplete"),
        (stored[:14] + bytes(4) + stored[18:], "the ZIP file is incomplete"),  # two headers with different checksums
        (stored[:-6] + bytes([stored[-6] ^ 2]) + stored[-5:], "the ZIP file is incomplete"),  # a misplaced directory
        (stored[:-30], "the ZIP file is incomplete"),
        (stored[:2000] + bytes([stored[2000] ^ 1]) + stored[2001:], "the ZIP file is incomplete"),
        (zipped([("proof.tar", bundle)], zipfile.ZIP_BZIP2), "unsupported kind"),
        (bytes(locked), "has a password"),
        (lzma.compress(bundle), "packed with xz"),
        (page[: page.index(b'"carried">') + 2010], "the web page is incomplete"),
        (nested, "more than 4 times"),
        (gzip.compress(zeros, 1), "far more data"),
        (zipped([("proof.tar", zeros)]), "far more data"),
    ]
