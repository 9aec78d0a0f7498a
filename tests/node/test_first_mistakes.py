"""The messages for mistakes that new users make name the cause and the fix."""

import gzip
import re
from tempfile import TemporaryDirectory

import pytest

from consensus.history.statements import FinalityClaim
from node.cli import main
from node.commands.library.finality_text import plain_statement
from node.home.data_directory import Home
from tests.pipeline import films
from tests.vectors.stored import FOLDER

pytestmark = pytest.mark.component


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("recrod", "unknown command 'recrod': did you mean `record`? (see `lucid-node --help`)"),
        ("access status", "unknown command 'status': did you mean `list`? (see `lucid-node access --help`)"),
        ("access change laptop --idle 15", "add a unit, as in 15m or 8h (see `lucid-node access change --help`)"),
        ("keys exprot", "unknown command 'exprot': did you mean `export`? (see `lucid-node keys --help`)"),
        ("stop", "unknown command 'stop': `lucid-node shares stop` ends sharing, `lucid-node quit` stops the node"),
        ("xyzzy", "unknown command 'xyzzy' (see `lucid-node --help`)"),
        ("record --durtion 5s", "--durtion 5s: did you mean `--duration`? (see `lucid-node record --help`)"),
        (
            "verify last --require finl",
            "is not one of signer, chunks, timestamped, witnessed, final, page: did you mean `final`?",
        ),
        ("status now", "unrecognized arguments: now (see `lucid-node status --help`)"),
    ],
)
def test_typo_gets_a_suggestion(words, message, capsys):
    with pytest.raises(SystemExit) as exited:
        main(words.split())
    assert exited.value.code == 2
    assert message in capsys.readouterr().err


def test_verify_distinguishes_unchecked_wrong_and_trusted_signer(recorded, typed, home, capsys):
    keys = typed("keys", "show")[1]
    identity, digits = keys["identity"], keys["fingerprint"]
    wrong = digits[:-1] + str((int(digits[-1]) + 1) % 10)
    for options, verdict in [
        ([], "Intact. The signer was not checked"),
        (["--signer", "ab" * 32], "DIFFERENT SIGNER: intact, but NOT signed by the key that you gave"),
        (["--signer", identity], "Intact, and signed by the key that you trust"),
        (["--signer", digits.replace(" ", "-")], "Intact, and signed by the key that you trust"),
        (["--signer", wrong], "DIFFERENT SIGNER"),
    ]:
        main(["--home", str(home), "verify", recorded, *options])
        assert capsys.readouterr().out.startswith(verdict)
    assert main(["--home", str(home), "verify", recorded, "--signer", wrong, "--require", "signer"]) == 1
    assert f"fingerprint is {digits}, but you gave {wrong}.\nOnly group 8 differs" in capsys.readouterr().out
    for options in ([], ["--signer", "ab" * 32], ["--signer", digits[::-1]]):
        main(["--home", str(home), "verify", recorded, *options])
        printed = capsys.readouterr().out
        assert (f"fingerprint is {digits}" in printed, "typing error" in printed) == (True, False)
    with pytest.raises(SystemExit):
        main(["--home", str(home), "verify", recorded, "--signer", digits[:-1]])
    assert "a fingerprint has 40 digits, but this has 39" in capsys.readouterr().err


def test_different_signer_fails_only_if_required_and_says_so(recorded, home, capsys):
    words = ["--home", str(home), "verify", recorded, "--signer", "ab" * 32]
    assert main(words) == 0
    assert "add --require signer" in capsys.readouterr().out
    assert main([*words, "--require", "signer", "--require", "chunks"]) == 1
    assert capsys.readouterr().out.startswith("NOT ACCEPTED: --require signer is not met.\nDIFFERENT SIGNER")


def test_unmet_requirement_is_the_first_line(recorded, home, capsys):
    assert main(["--home", str(home), "verify", recorded, "--require", "chunks", "--require", "final"]) == 1
    assert capsys.readouterr().out.startswith("NOT ACCEPTED: --require final is not met.")


def test_verify_recognises_a_file_that_is_not_a_bundle(recorded, typed, home, tmp_path, capsys):
    bundle = tmp_path / "proof.tar"
    assert typed("export", recorded, "--out", bundle)[0] == 0
    (tmp_path / "notes.txt").write_text("hello\n")
    (tmp_path / "proof.tar.gz").write_bytes(gzip.compress(b"hello\n"))
    bundle.write_bytes(bundle.read_bytes()[:-2000])
    for name, is_bundle in [("notes.txt", False), ("proof.tar.gz", False), ("proof.tar", True)]:
        assert main(["--home", str(home), "verify", str(tmp_path / name)]) == 1
        printed = capsys.readouterr().out
        assert printed.startswith("NOT VALID" if is_bundle else "NOT CHECKED")
        assert ("is not a proof bundle" not in printed) == is_bundle


def test_verify_and_extract_read_the_bundle_in_a_proof_page(recorded, typed, home, tmp_path, capsys):
    page = tmp_path / "proof.html"
    assert typed("export", recorded, "--with-chunks", "--in-page", "--out", page)[0] == 0
    code, verdict, warning = typed("verify", page)
    assert (code, verdict["session"]) == (0, recorded)
    assert (verdict["page"]["status"], warning) == ("released", "")
    assert main(["--home", str(home), "verify", str(page)]) == 0
    assert "is genuine" in capsys.readouterr().out
    assert typed("extract", page, "--out", tmp_path / "copy")[0] == 0
    assert (tmp_path / "copy").read_bytes() == (tmp_path / "input").read_bytes()
    whole = page.read_bytes()
    middle = whole.index(b'<template id="carried">') + 50_000  # in the first chunk, whatever its random size
    for damaged in (whole[:middle], whole[: middle + 1], whole[:middle] + b"A" * 40 + whole[middle + 40 :]):
        page.write_bytes(damaged)
        code, verdict, _ = typed("verify", page)
        assert (code, verdict["valid"]) == (1, False)


def test_export_that_stopped_after_its_page_can_be_repeated(recorded, typed, tmp_path):
    bundle, page = tmp_path / "proof.tar", tmp_path / "proof.tar.html"
    words = ("export", recorded, "--page", "--out", bundle)
    assert typed(*words)[0] == 0
    bundle.unlink()
    assert typed(*words)[0] == typed("verify", bundle)[0] == 0
    bundle.unlink()
    page.write_text("someone else's")
    assert typed(*words)[0] == 2
    assert (bundle.exists(), page.read_text()) == (False, "someone else's")


def test_page_without_a_bundle_is_not_reported_as_damaged(recorded, typed, home, tmp_path, capsys):
    assert typed("export", recorded, "--page", "--out", tmp_path / "proof.tar")[0] == 0
    page = tmp_path / "proof.tar.html"
    code, verdict, warning = typed("verify", page)
    assert (code, verdict["session"]) == (0, recorded)
    assert "The bundle beside it" in warning
    (tmp_path / "proof.tar").unlink()
    assert main(["--home", str(home), "verify", str(page)]) == 1
    assert capsys.readouterr().out.startswith("Nothing to verify")
    code, _, error = typed("extract", page, "--out", tmp_path / "video.mp4")
    assert code == 1
    assert "contains no proof bundle" in error


@pytest.mark.parametrize(("name", "advice"), [("a.html", "--in-page"), ("a.ZIP", "end in .tar"), ("a.tar", "")])
def test_export_warns_of_a_misleading_extension(name, advice, recorded, typed, tmp_path):
    code, _, warning = typed("export", recorded, "--out", tmp_path / name)
    assert (code, bool(warning)) == (0, bool(advice))
    assert advice in warning


@pytest.mark.parametrize("words", ["extract gone.tar --out b.mp4", "extract gone --out b.mp4", "verify gone"])
def test_missing_bundle_is_reported_without_a_data_directory(words, typed):
    code, _, error = typed(*words.split())
    assert code == 3
    assert f"{words.split()[1]} does not exist" in error


def test_extract_warns_of_a_misleading_extension_and_a_short_clip(home, typed, tmp_path):
    frames = {120 * n: (b"K" if n % 8 == 0 else b"p") + bytes(200) for n in range(60)}
    (tmp_path / "film").write_bytes(films.recorded(frames))
    assert typed("record", "--input", tmp_path / "film")[0] == 0
    for name, options, expected in [
        ("a.webm", [], "is an MP4 file, although its name ends in .webm"),
        ("b.mp4", ["--from", "2s", "--to", "40s"], "long instead of 38.0 s"),
        ("c.mp4", ["--from", "2s", "--to", "4s"], ""),
        ("d.mp4", ["--from", "2s"], ""),
    ]:
        code, _, warning = typed("extract", "last", "--out", tmp_path / name, *options)
        assert (code, bool(warning)) == (0, bool(expected))
        assert expected in warning


def test_verify_explains_how_to_get_missing_chunks(recorded, home, capsys):
    chunk = next(file for file in Home(home).chunks.rglob("*") if file.is_file())
    for damage in (lambda: chunk.write_bytes(b"damaged"), chunk.unlink):
        damage()
        assert main(["--home", str(home), "verify", recorded]) == 1
        advice = capsys.readouterr().out
        assert "lucid-node scrub" in advice
        assert "network" not in advice


def test_finality_statements_are_reworded_with_their_numbers():
    for claim in FinalityClaim:
        statement = claim.state(11, 12, 13, 14)
        plain = plain_statement(statement, "this checkpoint")
        assert plain != statement
        assert sorted(re.findall(r"\d+", plain)) == sorted(re.findall(r"\d+", statement))


def test_verify_prints_plain_statements_about_anchors(tmp_path, capsys):
    bundle, network = (str(FOLDER / "anchored_v1" / name) for name in ("bundle.tar", "network"))
    assert main(["--home", str(tmp_path), "verify", bundle, "--network", network]) == 0
    printed = capsys.readouterr().out
    assert "  trust    the founders in the network file" in printed
    assert not re.search("HOUR|Server|hand-overs", printed)


def test_doctor_reports_a_backup_as_ok_only_if_there_is_one(typed, home, tmp_path, capsys):
    main(["--home", str(home), "doctor"])
    assert "  none  backup: none is configured" in capsys.readouterr().out
    (tmp_path / "disk").mkdir()
    assert typed("backup", "--to", tmp_path / "disk", "--chunks")[0] == 0
    main(["--home", str(home), "doctor"])
    assert "  warn  backup: " in capsys.readouterr().out, "it is on the same disk"
    with TemporaryDirectory(dir="/dev/shm") as other_disk:
        assert typed("backup", "--to", other_disk, "--init")[0] == 0
    main(["--home", str(home), "doctor"])
    assert "  ok    backup\n" in capsys.readouterr().out
