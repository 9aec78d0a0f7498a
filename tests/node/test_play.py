"""`play` and `export --playable`, for your own sessions and for a bundle that you were given."""

import contextlib
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from consensus.signing import KeyPair
from tests.node.captured_commands import typed
from tests.pipeline.films import encoded, recorded, tracks

pytestmark = pytest.mark.component

PICTURES = {120 * n: (b"K" if n % 8 == 0 else b"p") + bytes([n]) * 200 for n in range(60)}


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Data directories for an owner and an auditor, with input and passphrase files. There is no default one."""
    folder = tmp_path_factory.mktemp("playing")
    (folder / "new.mp4").write_bytes(recorded(PICTURES))
    (folder / "old.mp4").write_bytes(encoded(15_360, 1024, [b"K" + bytes(99), *[b"p" * 99] * 9]))
    (folder / "own").write_text("the owner's own words\n")
    (folder / "given").write_text("given to the auditor\n")
    with pytest.MonkeyPatch.context() as patch, contextlib.chdir(folder):
        patch.setenv("HOME", str(folder / "nobody"))
        for name in ("LUCID_HOME", "LUCID_PASSPHRASE_FILE", "DISPLAY"):
            patch.delenv(name, raising=False)
        assert typed("init", "--home", "owner", "--passphrase-file", "own")[0] == 0
        assert typed("init", "--home", "auditor", "--insecure-plaintext-keys")[0] == 0
        yield folder


OWNER = ("--home", "owner", "--passphrase-file", "own")
AUDITOR = ("--home", "auditor")


@pytest.fixture(scope="module")
def sessions(folder: Path) -> dict[str, str]:
    return {name: typed("record", "--input", f"{name}.mp4", *OWNER)[1]["session"] for name in ("new", "old")}


def test_new_recording_is_indexed_by_default_and_old_one_is_not(folder: Path, sessions: dict[str, str]) -> None:
    expected = [(ms, data, data[:1] == b"K") for ms, data in PICTURES.items()]
    for name, options, indexed in (
        ("new", [], True),
        ("new", ["--raw"], False),
        ("old", [], False),
        ("old", ["--index"], True),
    ):
        out = folder / f"{name}{''.join(options)}.out"
        code, result, _ = typed("play", sessions[name], "--out", out.name, *options, *OWNER)
        assert (code, result["indexed"], result["bytes"]) == (0, indexed, out.stat().st_size)
        if not indexed:
            assert out.read_bytes() == (folder / f"{name}.mp4").read_bytes()
        elif name == "new":
            assert tracks(out.read_bytes())[0].samples == expected
        else:
            assert [time for time, _, _ in tracks(out.read_bytes())[0].samples] == [1024 * n for n in range(10)]


def test_time_range_is_extracted(folder: Path, sessions: dict[str, str]) -> None:
    """Frames are 120 ms apart and every eighth is a keyframe. They are not decodable, so clips start at keyframes."""
    part = ("--from", "2s", "--to", "0:04")
    assert typed("play", sessions["new"], *part, "--out", "part.mp4", *OWNER)[0] == 0
    (track,) = tracks((folder / "part.mp4").read_bytes())
    assert [data for _, data, _ in track.samples] == [PICTURES[ms] for ms in PICTURES if 1920 <= ms < 4000]
    assert track.duration == 2000
    code, _, stderr = typed("play", sessions["new"], "--from", "2.5s", "--out", "undecodable.mp4", *OWNER)
    assert (code, "cannot be decoded" in stderr, (folder / "undecodable.mp4").exists()) == (1, True, False)
    for wrong, code in ((("--from", "1h"), 1), (("--from", "5s", "--to", "4s"), 2), (("--to", "4s", "--raw"), 2)):
        assert typed("play", sessions["new"], *wrong, "--out", "x.mp4", *OWNER)[0] == code


def test_stdout_receives_only_the_recording(folder: Path, sessions: dict[str, str]) -> None:
    command = [sys.executable, "-P", "-m", "node", "play", sessions["old"], "--out", "-", *OWNER]
    done = subprocess.run(command, capture_output=True, check=True)
    assert done.stdout == (folder / "old.mp4").read_bytes()
    assert b"Extracted session" in done.stderr


def test_playable_bundle_opens_with_its_passphrase(folder: Path, sessions: dict[str, str], monkeypatch) -> None:
    given = ("--playable-passphrase-file", "given")
    code, result, _ = typed("export", sessions["new"], "--playable", *given, "--out", "given.tar", *OWNER)
    assert (code, result["playable"], result["with_chunks"], result["recipients"]) == (0, True, True, [])
    code, verdict, _ = typed("verify", "given.tar")
    assert (code, verdict["valid"], verdict["playable"]) == (0, True, True)
    code, _, stderr = typed("play", "given.tar", "--out", "given.mp4")
    assert (code, "--passphrase-file" in stderr) == (2, True)
    code, _, stderr = typed("play", "given.tar", "--out", "given.mp4", "--passphrase-file", "own")
    assert (code, "the passphrase is wrong" in stderr, (folder / "given.mp4").exists()) == (1, True, False)
    monkeypatch.setenv("LUCID_PASSPHRASE_FILE", "own")
    code, _, stderr = typed("play", "given.tar", "--out", "given.mp4")
    assert code == 1
    assert "read from own, which LUCID_PASSPHRASE_FILE names" in stderr
    assert typed("play", "given.tar", "--out", "given.mp4", "--passphrase-file", "given")[0] == 0
    assert len(tracks((folder / "given.mp4").read_bytes())[0].samples) == len(PICTURES)


def test_bundle_for_a_key_opens_only_with_that_key(folder: Path, sessions: dict[str, str]) -> None:
    public = typed("keys", "show", *AUDITOR)[1]["identity"]
    code, result, _ = typed("export", sessions["old"], "--to", public, "--out", "his.tar", *OWNER)
    assert (code, result["playable"], result["recipients"]) == (0, True, [public])
    assert typed("play", "his.tar", "--out", "his.mp4", *AUDITOR)[0] == 0
    assert (folder / "his.mp4").read_bytes() == (folder / "old.mp4").read_bytes()
    code, _, stderr = typed("play", "his.tar", "--out", "x.mp4")
    assert (code, public in stderr) == (3, True)
    # The auditor's key opens no ordinary bundle of the owner's sessions.
    assert typed("export", sessions["new"], "--with-chunks", "--out", "plain.tar", *OWNER)[0] == 0
    code, _, stderr = typed("play", "plain.tar", "--out", "x.mp4", *AUDITOR)
    assert (code, "only its owner's keys" in stderr) == (1, True)
    assert typed("play", "plain.tar", "--out", "owner.mp4", *OWNER)[0] == 0


def test_passphrase_without_playable_is_ignored_with_a_warning(folder: Path, sessions: dict[str, str]) -> None:
    code, _, stderr = typed(
        "export", sessions["new"], "--playable-passphrase-file", "own", "--out", "ignored.tar", *OWNER
    )
    assert (code, "is ignored" in stderr, (folder / "ignored.tar").exists()) == (0, True, True)


def test_vault_passphrase_is_refused_for_playable_bundle(folder: Path, sessions: dict[str, str]) -> None:
    given = ("--playable-passphrase-file", "own")
    code, _, stderr = typed("export", sessions["new"], "--playable", *given, "--out", "no.tar", *OWNER)
    assert (code, "your own key vault" in stderr, (folder / "no.tar").exists()) == (2, True, False)
    code, _, stderr = typed("export", sessions["new"], "--playable", "--out", "no.tar", *OWNER)
    assert (code, "--playable-passphrase-file" in stderr) == (2, True)


@pytest.mark.parametrize("damage", ["cut", "flipped", "empty", "random", "without chunks", "folder"])
def test_unplayable_bundle_fails_with_one_line_error(damage: str, folder: Path, sessions: dict[str, str]) -> None:
    bad = folder / f"{damage}.tar"
    options = () if damage == "without chunks" else ("--with-chunks",)
    if damage == "folder":
        bad.mkdir()
    else:
        assert typed("export", sessions["new"], *options, "--out", bad.name, *OWNER)[0] == 0
        data = bytearray(bad.read_bytes())
        match damage:
            case "cut":
                del data[-3000:]
            case "flipped":
                data[-3000] ^= 1
            case "empty":
                data.clear()
            case "random":
                data[:] = os.urandom(9000)
            case _:
                pass
        bad.write_bytes(data)
    code, _, stderr = typed("play", bad.name, "--out", "x.mp4", *OWNER)
    assert code == {"without chunks": 3, "folder": 2}.get(damage, 1)
    assert stderr.startswith("lucid-node: ")
    assert len(stderr.splitlines()) == 1
    assert not (folder / "x.mp4").exists()


def test_deleted_session_is_unplayable_and_bundle_shows_deletion(folder: Path) -> None:
    session = typed("record", "--input", "new.mp4", *OWNER)[1]["session"]
    assert typed("delete", session, "--yes", "--reason", "a visitor asked", *OWNER)[0] == 0
    code, _, stderr = typed("play", session, "--out", "x.mp4", *OWNER)
    assert (code, "a visitor asked" in stderr) == (1, True)
    code, _, stderr = typed("export", session, "--with-chunks", "--out", "x.tar", *OWNER)
    assert (code, "were deleted" in stderr) == (1, True)
    assert typed("export", session, "--out", "deleted.tar", *OWNER)[0] == 0
    code, verdict, _ = typed("verify", "deleted.tar")
    assert (code, verdict["valid"], verdict["deletion"]["reason"]) == (0, True, "a visitor asked")


def test_too_many_recipients_are_refused(folder: Path, sessions: dict[str, str]) -> None:
    keys = [word for number in range(65) for word in ("--to", KeyPair.from_seed(bytes([number]) * 32).public.hex())]
    code, _, stderr = typed("export", sessions["old"], *keys, "--out", "many.tar", *OWNER)
    assert (code, "at most 64 recipients" in stderr, (folder / "many.tar").exists()) == (2, True, False)
