"""Lucid and the independent checker derive the same video from a proof, and refuse the same changed exhibits."""

import hashlib
import io
import random
import zipfile
from pathlib import Path

import pytest

from node.home.data_directory import Home
from node.proofs.exhibits import session_content
from node.proofs.verify import VerifyRequest, verify
from node.wallet.handover import to_passphrase
from pipeline.exhibits.files import Exhibit, stamped_records
from pipeline.proofs import lucid_check
from pipeline.proofs.archive import HANDOVER, VERSION_NAME, layout
from pipeline.proofs.bundle import verify_bundle
from pipeline.proofs.handover_record import Handover, sign_handover
from tests.node.proofs.long_recordings import record_desktop
from tests.page.alterations import flipped
from tests.pipeline.packagings import zipped
from tests.pipeline.sessions import archived
from tests.seeds import seed_ranges
from tests.vectors.stored import FOLDER

pytestmark = pytest.mark.component

GOLDEN = FOLDER / "exhibit_v1"
PHRASE = (GOLDEN / "passphrase").read_text().strip()
CHANGES = {
    "start of the video": ("video.mp4", lambda data, _, rng: flipped(data[:48], rng) + data[48:]),
    "any bit of the video": ("video.mp4", lambda data, _, rng: flipped(data, rng)),
    "index of the video": ("video.mp4", lambda data, _, rng: data[:-2000] + flipped(data[-2000:], rng)),
    "shortened video": ("video.mp4", lambda data, _, rng: data[: -rng.choice([1, 8, len(data) // 2, len(data)])]),
    "extended video": ("video.mp4", lambda data, _, rng: data + rng.choice([b"\0", b"\0\0\0\x08free"])),
    "other video": ("video.mp4", lambda _data, other, _rng: other),
    "any bit of the trail": ("trail.jsonl", lambda data, _, rng: flipped(data, rng)),
    "repeated event": ("trail.jsonl", lambda data, _, rng: data + rng.choice(data.splitlines(keepends=True))),
    "other proof": ("proof.tar", lambda _data, other, _rng: other),
}
"""The file that each kind changes, and a function of its content, that of the other exhibit, and a generator."""


def golden_files(name: str) -> dict[str, bytes]:
    with zipfile.ZipFile(GOLDEN / name) as archive:
        return {path: archive.read(path) for path in archive.namelist()}


def accepted(files: dict[str, bytes], directory: Path) -> tuple[bool, bool]:
    """Return whether Lucid and the checker accept these files, with the checksums that a forger would compute."""
    names = sorted(files.keys() - {"SHA256SUMS"})
    sums = "".join(f"{hashlib.sha256(files[name]).hexdigest()}  {name}\n" for name in names)
    exhibit = zipped((files | {"SHA256SUMS": sums.encode()}).items())
    (directory / "exhibit.zip").write_bytes(exhibit)
    request = VerifyRequest(directory / "exhibit.zip", passphrase_file=str(GOLDEN / "passphrase"), excerpt=True)
    by_lucid = verify(request, Home(directory)).checks.verdict.valid
    try:
        lucid_check.check_file(io.BytesIO(exhibit), lambda: PHRASE, [io.BytesIO() for _ in range(3)])
    except lucid_check.NotValidError:
        return by_lucid, False
    return by_lucid, True


@pytest.mark.parametrize("seeds", [range(1), *seed_ranges(1, 3, pytest.mark.long)])
def test_both_refuse_changed_exhibits(seeds: range, tmp_path: Path) -> None:
    session, excerpt = golden_files("session.zip"), golden_files("excerpt.zip")
    for files, other in (session, excerpt), (excerpt, session):
        assert accepted(files, tmp_path) == (True, True)
        for seed in seeds:
            for kind, (name, change) in CHANGES.items():
                changed = change(files[name], other[name], random.Random(f"{kind} {seed}"))
                assert accepted(files | {name: changed}, tmp_path) == (False, False), f"{kind}, seed {seed}"


@pytest.mark.parametrize("seeds", [range(2), *seed_ranges(2, 6, pytest.mark.long)])
def test_both_derive_the_same_video_from_other_recordings(seeds: range, tmp_path: Path) -> None:
    for seed in seeds:
        rng = random.Random(seed)
        seconds, pause = rng.randint(20, 40), rng.randint(3, 15)  # the pause must spare the headers
        made = record_desktop(
            seed,
            seconds=seconds,
            key_s=rng.randint(1, 12),
            chunk_s=rng.randint(4, 40),
            resize_s=rng.randint(1, seconds),
            pause_s=(pause, pause + rng.randint(1, 4)),
        )
        session, secret = made.opening.session, made.terms.secret
        handover = Handover(session, (to_passphrase(session, secret, PHRASE.encode(), (1, 8192), rng.randbytes),))
        signed = {HANDOVER: sign_handover(handover, made.terms.identity, made.opening)}
        proof = archived(made.records() | signed | made.parts() | {VERSION_NAME: layout([HANDOVER])})
        records = verify_bundle(memoryview(proof))
        exhibit = Exhibit(session_content(records, made.read, secret), stamped_records(records), lambda _done: None)
        files = {name: b"".join(parts) for name, parts in exhibit.files([proof])}
        assert accepted(files, tmp_path) == (True, True), f"seed {seed}"
