"""Lucid, the auditor's page and the independent checker agree on altered and re-signed files.

The page must match Lucid field by field. The checker must accept the same files, and find the same signer, notice about
times and content in them. Each file that probes a rule also states what the result must be.
"""

import io
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from blake3 import blake3

from consensus.records import unpack
from node.exits import CheckFailedError
from node.home.data_directory import Home
from node.sessions.export.verification import verify_session_or_bundle
from node.sessions.local import LocalSessions
from node.wallet.handover import open_with_passphrase
from pipeline.excerpts.container import is_excerpt, read_excerpt
from pipeline.proofs import bundle, lucid_check
from pipeline.proofs.archive import chunk_name
from pipeline.proofs.manifest import Head
from pipeline.proofs.packaging import unpack_bundle
from pipeline.sealing.restore import DamagedChunkError, stream_bytes
from pipeline.stream import Stream
from tests.page.alterations import INCONSISTENT, INTACT, ROUND, UNPLAYABLE, altered_file
from tests.page.build import PAGE
from tests.page.verifiers import as_on_page, call_script, excerpt_verdict
from tests.pipeline.excerpts import PHRASE, files_of, opened
from tests.seeds import seed_ranges

pytestmark = pytest.mark.component

REFUSED = "refused"
LEFT_TO_OTHER_TOOLS = {"anchors", "timestamps"}


class Reading(NamedTuple):
    """What Lucid finds in a file."""

    fields: dict[str, Any]
    """Those of `verify --json`, without the passphrase."""
    content: dict[str, Any] | None
    """What the page must return for the passphrase. None if the file is not playable."""
    is_excerpt: bool
    unpacked: bytes

    @property
    def outcome(self) -> str:
        if not self.fields["valid"]:
            return REFUSED
        if self.content is not None and "wrong" in self.content:
            return UNPLAYABLE
        return INCONSISTENT if self.fields["times"]["ends_before"] else INTACT


def read_with_lucid(file: bytes, local: LocalSessions) -> Reading:
    unpacked = unpack_bundle(memoryview(file))
    data = bytes(unpacked.data)
    if is_excerpt(unpacked.data):
        result = verify_session_or_bundle(read_excerpt(unpacked.data).records, local)
        return Reading(as_on_page(result), excerpt_verdict(file), True, data)
    result = verify_session_or_bundle(unpacked, local)
    verdict = result.verdict
    is_playable = verdict.valid and verdict.handover and verdict.with_chunks
    return Reading(as_on_page(result), decrypted(verdict, files_of(data)) if is_playable else None, False, data)


def decrypted(verdict: bundle.Verdict, files: dict[str, bytes]) -> dict[str, str]:
    tails = [tail for head in verdict.heads for tail in unpack(Head, head.body).tails]
    digests = {stream.name.lower(): blake3() for stream in Stream}
    try:
        secret = open_with_passphrase(verdict.handover, PHRASE)
        for stream in verdict.opening.streams:
            parts = stream_bytes(verdict.opening, verdict.chunks, stream, secret, lambda c: files[chunk_name(c)], tails)
            digests[stream.name.lower()].update(b"".join(parts))
    except (CheckFailedError, DamagedChunkError) as error:
        return {"wrong": str(error)}
    return {name: digest.hexdigest() for name, digest in digests.items()}


def page_calls(file: bytes, reading: Reading) -> Iterator[tuple[Any, ...]]:
    if not reading.is_excerpt:
        yield "verify", file
    if reading.content is not None:
        yield "verifyExcerpt" if reading.is_excerpt else "verifyPlayable", file, PHRASE


def differences_of_page(reading: Reading, answers: Iterator[Any]) -> Iterator[tuple[Any, Any]]:
    if not reading.is_excerpt:
        fields = next(answers)
        if fields != (expected := {name: reading.fields.get(name) for name in fields}):
            yield fields, expected
    if reading.content is not None:
        content = next(answers)
        # Each player has its own wording for a chunk that cannot be decrypted.
        both_refuse = not reading.is_excerpt and "wrong" in content and "wrong" in reading.content
        if content != reading.content and not both_refuse:
            yield content, reading.content


def unpadded_digest(stream: Stream, data: bytes) -> str:
    """Hash what an excerpt discloses of a stream without its `free` boxes, which a reader may keep or drop."""
    if stream is Stream.AUDIT:
        return blake3(data).hexdigest()
    digest, at = blake3(), 0
    while box := data[at : at + int.from_bytes(data[at : at + 4])]:
        digest.update(b"" if box[4:8] == b"free" else box)
        at += len(box)
    return digest.update(data[at:]).hexdigest()


def read_with_checker(file: bytes, passphrase: str) -> dict[str, Any] | None:
    streams = [io.BytesIO() for _ in Stream]
    try:
        result = lucid_check.check_file(io.BytesIO(file), lambda: passphrase, streams)
    except (lucid_check.NotValidError, lucid_check.NotCheckedError):
        return None
    findings = {"signer": result.bundle.opening["identity"].hex(), "later": lucid_check.contradicted_end(result.bundle)}
    if result.bundle.is_excerpt:
        findings["spans"] = [list(map(list, spans)) for spans in result.spans]
        findings["digests"] = [unpadded_digest(stream, streams[stream].getvalue()) for stream in Stream]
    elif result.is_decrypted:
        findings["digests"] = [blake3(stream.getvalue()).hexdigest() for stream in streams]
    return findings


def expected_of_checker(reading: Reading, has_passphrase: bool) -> dict[str, Any] | None:
    content = reading.content if has_passphrase else None
    if not reading.fields["valid"] or "wrong" in (content or ()) or (reading.is_excerpt and not has_passphrase):
        return None
    later = reading.fields["times"]["ends_before"]
    findings = {"signer": reading.fields["signer"], "later": later and later["at"]}
    if content and reading.is_excerpt:
        excerpt = opened(reading.unpacked)
        findings["spans"] = [stream["spans"] for stream in content["streams"].values()]
        findings["digests"] = [unpadded_digest(stream, b"".join(excerpt.parts(stream))) for stream in Stream]
    elif content:
        findings["digests"] = [*content.values()]
    return findings


def differences_of_checker(file: bytes, reading: Reading) -> Iterator[tuple[Any, Any]]:
    if (faults := reading.fields["faults"]) and all(fault["part"] in LEFT_TO_OTHER_TOOLS for fault in faults):
        return
    for passphrase in "", PHRASE.decode():
        findings = read_with_checker(file, passphrase)
        if findings is None and reading.unpacked not in {file, b""}:  # it need not read what was packed again
            findings = read_with_checker(reading.unpacked, passphrase)
        if findings != (expected := expected_of_checker(reading, bool(passphrase))):
            yield findings, expected or faults or reading.content
            return


def contrast(theirs: Any, ours: Any) -> str:
    if isinstance(theirs, dict) and isinstance(ours, dict):
        theirs, ours = ({k: v for k, v in a.items() if v != b.get(k)} for a, b in ((theirs, ours), (ours, theirs)))
    return f"{theirs!s:.200}, but Lucid has {ours!s:.200}"


def compare(numbers: Iterable[int], home: Path, page: Path = PAGE) -> tuple[list[str], Counter[str]]:
    """Return the disagreements on the files with these numbers, and how often Lucid had each outcome."""
    local = LocalSessions.of(Home(home))
    files = {number: altered_file(number) for number in numbers}
    readings = {number: read_with_lucid(file, local) for number, (_, file) in files.items()}
    answers = iter(call_script((call for n in files for call in page_calls(files[n][1], readings[n])), page))
    disagreements = []
    for number, (kind, file) in files.items():
        reading, name = readings[number], f"file {number} ({kind.name})"
        stated = reading.fields["faults"][0]["reason"] if reading.outcome == REFUSED else reading.outcome
        if kind.expected is not None and kind.expected not in stated:
            disagreements.append(f"Lucid, {name}: {stated!r}, but expected {kind.expected!r}")
        differences = {"page": differences_of_page(reading, answers), "checker": differences_of_checker(file, reading)}
        for verifier, pairs in differences.items():
            disagreements += [f"{verifier}, {name}: {contrast(*pair)}" for pair in pairs]
    return disagreements, Counter(reading.outcome for reading in readings.values())


def check_agreement(numbers: range, home: Path) -> None:
    disagreements, outcomes = compare(numbers, home)
    print(dict(outcomes))
    assert not disagreements, "\n".join(disagreements)
    assert outcomes[REFUSED] > outcomes[INTACT] > len(numbers) / 6
    assert outcomes[UNPLAYABLE] > outcomes[INCONSISTENT] > 0


def test_verifiers_agree_on_every_kind_of_change(tmp_path: Path) -> None:
    check_agreement(range(len(ROUND)), tmp_path)


@pytest.mark.long
@pytest.mark.parametrize("numbers", seed_ranges(len(ROUND), len(ROUND)))
def test_verifiers_agree_on_further_altered_files(numbers: range, tmp_path: Path) -> None:
    check_agreement(numbers, tmp_path)


def test_verifier_that_omits_a_check_is_noticed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bundle, "_check_opening", lambda *_: None)
    monkeypatch.setattr(lucid_check, "check_heads", lambda *_: None)
    (tmp_path / "page.html").write_text(PAGE.read_text().replace(".damaging", ".never"))
    names = [kind.name for kind in ROUND]
    opening, head, incident = map(names.index, ["session ID of another UUID", "unlisted leaf", "damaging incident"])
    disagreements, _ = compare([opening, head, incident], tmp_path, tmp_path / "page.html")
    assert {text.partition(" (")[0] for text in disagreements} == {
        *(f"{verifier}, file {opening}" for verifier in ("Lucid", "page", "checker")),
        f"checker, file {head}",
        f"page, file {incident}",
    }
