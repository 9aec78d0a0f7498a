"""A bundle opens in any packaging, and a problem of the packaging is never reported as a changed recording."""

import gzip
import io
import json
import random
import tarfile
import zipfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from node.cli import main
from node.home.data_directory import Home
from node.sessions.export import proof_page
from node.text.console import Console
from node.wallet.handover import passphrase_handover
from node.wallet.passphrases import unlock
from node.web.session_pages import exporting
from pipeline.proofs.archive import VERSION_NAME
from pipeline.proofs.bundle import verify_bundle
from pipeline.proofs.packaging import GROWTH_MAX, RECORD_GROWTH_MAX, unpack_bundle
from pipeline.proofs.repacked import EXTENDED_HEADER_BYTES_MAX, PackagingError, tar_files
from pipeline.stream import Stream
from tests.pipeline import films
from tests.pipeline.packagings import PHRASE, playable, readable, refused, tarred, zipped
from tests.pipeline.sessions import archived, retold, seal, small, terms

pytestmark = pytest.mark.component

PARTS = small().parts()


def test_every_packaging_unpacks_to_the_original_bundle(tmp_path: Path) -> None:
    assert unpack_bundle(memoryview(archived(PARTS))).layers == ()
    for name, (file, layers) in readable(PARTS, tmp_path).items():
        unpacked = unpack_bundle(memoryview(file))
        assert (unpacked.problem, list(unpacked.layers)) == (None, layers), name
        assert unpacked.data == archived(PARTS), name


def test_packaging_problem_is_not_called_a_change(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = tmp_path / "sent"
    for file, words in refused(PARTS):
        path.write_bytes(file)
        assert main(["--home", str(tmp_path / "none"), "verify", str(path)]) == 1
        printed = capsys.readouterr().out
        assert printed.startswith("NOT CHECKED"), words
        assert words in printed
        assert "changed" not in printed
    assert main(["--home", str(tmp_path / "none"), "extract", str(path), "--out", str(tmp_path / "out")]) == 1
    assert "cannot be opened: it unpacks to far more data" in capsys.readouterr().err


def test_member_is_named_and_foreign_text_starts_no_line(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    def printed(file: bytes, *options: str) -> str:
        (tmp_path / "sent").write_bytes(file)
        main(["--home", str(tmp_path / "none"), *options, "verify", str(tmp_path / "sent")])
        return capsys.readouterr().out

    nested = zipped([("mail/a.tar", tarred([("old/x.bin", archived(PARTS))]))])
    assert "checked in the archive: 'old/x.bin' in 'mail/a.tar'" in printed(nested)
    assert json.loads(printed(nested, "--json"))["members"] == ["mail/a.tar", "old/x.bin"]
    text = "x\nforged\rforged\u2028forged\x85forged"
    signed = archived(retold(small(), complete=False, reason=text).parts())
    for file in (zipped([(text, archived(PARTS))]), zipped([*PARTS.items(), (text, b"")]), signed):
        assert sum("forged" in line for line in printed(file).splitlines()) == 1


def test_extract_warns_of_a_recording_that_was_cut_short(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "phrase").write_text(PHRASE)
    words = ["--home", str(tmp_path / "none"), "--passphrase-file", str(tmp_path / "phrase"), "--json", "extract"]
    for is_cut in (False, True):
        (tmp_path / "proof.tar").write_bytes(playable(retold(small(), complete=not is_cut)))
        assert main([*words, str(tmp_path / "proof.tar"), "--raw", "--out", str(tmp_path / str(is_cut))]) == 0
        out, errors = capsys.readouterr()
        assert ("ended early" in errors, bool(json.loads(out)["ended_early"])) == (is_cut, is_cut)


def test_unpacking_hides_no_change() -> None:
    bundle, rng = archived(PARTS), random.Random(37)
    for at in [*range(512), *rng.sample(range(len(bundle)), 300), len(bundle) - 1]:
        changed = bytearray(bundle)
        changed[at] ^= 1 << rng.randrange(8)
        unpacked = unpack_bundle(memoryview(changed))
        assert unpacked.problem or not verify_bundle(unpacked.data).valid, at
    last = list(PARTS)[-1]
    unpacked = unpack_bundle(memoryview(tarred((PARTS | {last: PARTS[last][:-1] + b"?"}).items())))
    assert [fault.reason for fault in verify_bundle(unpacked.data).faults] == ["its bytes were changed"]
    newer = unpack_bundle(memoryview(archived(PARTS | {VERSION_NAME: b"4\n", "new.cbor": b""})))
    assert newer.layers == ()
    assert "use a newer version" in verify_bundle(newer.data).faults[0].reason


def test_large_export_is_written_beside_its_page(recorded, typed, tmp_path, monkeypatch):
    (tmp_path / "phrase").write_text(PHRASE)
    options = ("export", recorded, "--in-page", "--playable", "--playable-passphrase-file", tmp_path / "phrase")
    length = typed(*options[:2], *options[3:], "--out", tmp_path / "plain.tar")[1]["bytes"]
    monkeypatch.setattr(proof_page, "EMBEDDED_BYTES_MAX", length)
    assert typed(*options, "--out", tmp_path / "one.html")[1]["bundle"] == str(tmp_path / "one.html")
    monkeypatch.setattr(proof_page, "EMBEDDED_BYTES_MAX", length - 1)
    page, bundle = tmp_path / "a<b.html", tmp_path / "a<b.tar"
    assert (typed(*options, "--out", page)[0], page.exists(), bundle.exists()) == (2, False, False), "as a script"
    monkeypatch.setattr(Console, "is_interactive", True)
    code, result, warning = typed(*options, "--out", page)
    assert (code, result["page"], result["bundle"]) == (0, str(page), str(bundle))
    assert f"send both {page} and {bundle}" in warning
    assert typed("extract", page, "--passphrase-file", tmp_path / "phrase", "--out", tmp_path / "copy")[0] == 0
    assert (tmp_path / "copy").read_bytes() == (tmp_path / "input").read_bytes()
    page.unlink()
    assert typed(*options, "--out", page)[0] == 2
    assert not page.exists()


def test_download_is_one_page_or_one_zip_file(recorded, home, passphrase, typed, tmp_path, monkeypatch):
    assert typed("export", recorded, "--out", tmp_path / "plain.tar")[0] == 0
    opening = verify_bundle(memoryview((tmp_path / "plain.tar").read_bytes())).opening
    handover = passphrase_handover(unlock(Home(home), str(passphrase)), opening, PHRASE.encode())
    monkeypatch.setattr(exporting, "ask_daemon", lambda *_: {"handover": handover.hex()})
    title = SimpleNamespace(session=recorded, description=opening)
    for limit, suffix, layer in ((10**8, ".html", "page"), (1, ".zip", "zip")):
        monkeypatch.setattr(proof_page, "EMBEDDED_BYTES_MAX", limit)
        name, parts = exporting._playable_file(Home(home), title, PHRASE, with_remarks=False)
        (tmp_path / name).write_bytes(content := b"".join(parts))
        code, verdict, _ = typed("verify", tmp_path / name)
        assert (code, Path(name).suffix, verdict["playable"], verdict["packaging"]) == (0, suffix, True, [layer])
    assert zipfile.ZipFile(io.BytesIO(content)).namelist() == [f"{name[:-4]}.html", f"{name[:-4]}.tar"]


def test_receipt_that_does_not_match_is_the_first_line(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    receipt = {"k": "seen", "t": 1, "node": "ab" * 32, "first": 0, "last": 0, "frames": 1}
    trail = json.dumps(receipt | {"digest": "00" * 32, "signature": "00" * 64}, separators=(",", ":")) + "\n"
    made = seal(terms(), {Stream.VIDEO: [films.recorded({0: b"K"})], Stream.AUDIT: [trail.encode()]})
    (tmp_path / "proof.tar").write_bytes(playable(made))
    (tmp_path / "phrase").write_text(PHRASE)
    words = ["--home", str(tmp_path / "none"), "--passphrase-file", str(tmp_path / "phrase")]
    words += ["verify", str(tmp_path / "proof.tar"), "--seen"]
    assert main(words) == 1
    assert capsys.readouterr().out.startswith("NOT ACCEPTED: a guest signed for frames that do not match")
    assert main(["--json", *words]) == 1
    assert json.loads(capsys.readouterr().out)["ok"] is False


def test_small_file_unpacks_only_in_proportion_to_its_size() -> None:
    noise = b"\0" + random.Random(1).randbytes(10_000)
    limit = RECORD_GROWTH_MAX + GROWTH_MAX
    refusals = set[bool]()
    for size in range(len(noise) * limit, len(noise) * limit * 2, 2 * len(noise)):
        file = gzip.compress(noise.ljust(size, b"\0"), mtime=0)
        is_refused = unpack_bundle(memoryview(file)).problem is not None
        assert is_refused == (size > limit * len(file))
        refusals.add(is_refused)
    assert refusals == {False, True}


def test_extended_tar_header_is_limited() -> None:
    def archive(header_bytes: int) -> memoryview:
        name = "n" * (header_bytes - 1)  # a zero byte ends it
        return memoryview(tarfile.TarInfo(name).tobuf(tarfile.GNU_FORMAT) + bytes(1024))

    assert len([*tar_files(archive(EXTENDED_HEADER_BYTES_MAX))]) == 1
    with pytest.raises(PackagingError):
        [*tar_files(archive(EXTENDED_HEADER_BYTES_MAX + 1))]
