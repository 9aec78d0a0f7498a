"""Recording a real desktop from the command line, including the failures that occur on real machines."""

import itertools
import json
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio

from node.virtual_desktops.x_server import virtual_display
from tests.fork_server import real_starts
from tests.system.cards import card
from tests.system.crash import HEIGHT, WIDTH, answer, last_clock, lucid
from tests.system.gaps import BUSY_REASON
from tests.system.waiting import PATIENCE_S, awaited

pytestmark = pytest.mark.system


@pytest.fixture
async def display() -> AsyncIterator[str]:
    async with virtual_display(WIDTH, HEIGHT) as name:
        async with card(name, "--busy", "10"):
            yield name


def _record(home: Path, display: str, *words: str) -> "subprocess.Popen[str]":
    command = [sys.executable, "-m", "node", "--home", str(home), "--json", "record", "--display", display, *words]
    with real_starts():  # the tests signal it and list its children
        return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def _chunks(home: Path) -> int:
    return sum(1 for path in (home / "chunks").rglob("*") if len(path.name) == 64)


def _screen(recorder: "subprocess.Popen[str]") -> int | None:
    for one in Path(f"/proc/{recorder.pid}/task/{recorder.pid}/children").read_text().split():
        if "--wishes" in Path(f"/proc/{one}/cmdline").read_text():
            return int(one)
    return None


def _real_gaps(notes: list[dict[str, object]]) -> list[dict[str, object]]:
    """Return the gaps, except those that report frames missed because the machine was busy."""
    return [note for note in notes if not BUSY_REASON.search(str(note["reason"]))]


async def _wait_for_exit(recorder: "subprocess.Popen[str]") -> tuple[int, dict[str, Any], str]:
    out, err = await trio.to_thread.run_sync(partial(recorder.communicate, timeout=PATIENCE_S))
    return recorder.returncode, json.loads(out.splitlines()[-1]), err


async def test_desktop_is_recorded_until_sigterm_and_plays_back(plaintext_home: Path, display: str) -> None:
    began = time.time_ns() // 1_000_000
    with _record(plaintext_home, display, "--chunk-bytes", "65536:131072") as recorder:
        await awaited("chunk", lambda: _chunks(plaintext_home) >= 1)
        seen = time.time_ns() // 1_000_000
        await awaited("four chunks", lambda: _chunks(plaintext_home) >= 4)
        asked = time.time_ns() // 1_000_000
        recorder.send_signal(signal.SIGTERM)
        code, result, _ = await _wait_for_exit(recorder)
    ended = time.time_ns() // 1_000_000
    assert (code, result["complete"], _real_gaps(result["gap_notes"])) == (0, True, [])
    session = str(result["session"])
    assert answer(lucid(plaintext_home, "verify", session))["valid"]
    video, trail = plaintext_home / "video.mp4", plaintext_home / "audit.jsonl"
    assert lucid(plaintext_home, "play", session, "--out", str(video)).returncode == 0
    assert lucid(plaintext_home, "play", session, "--stream", "audit", "--out", str(trail)).returncode == 0
    probed = json.loads(
        subprocess.run(
            ["ffprobe", "-v", "error", "-show_format", "-show_streams", "-of", "json", str(video)],
            capture_output=True,
            check=True,
        ).stdout
    )
    assert [(s["codec_name"], s["width"], s["height"]) for s in probed["streams"]] == [("h264", WIDTH, HEIGHT)]
    opening = next(row for row in answer(lucid(plaintext_home, "sessions"))["sessions"] if row["session"] == session)  # type: ignore[attr-defined]
    assert asked - seen <= 1000 * float(probed["format"]["duration"]) <= opening["ended"] - opening["started"]
    shown = last_clock(video)
    assert shown is not None
    assert began <= shown <= ended
    kinds = [json.loads(line)["k"] for line in trail.read_text().splitlines()]
    assert (kinds[0], kinds[-1]) == ("start", "end")


async def test_killed_encoder_leaves_gap_and_recording_continues(plaintext_home: Path, display: str) -> None:
    with _record(plaintext_home, display, "--chunk-bytes", "65536:131072") as recorder:
        await awaited("chunk", lambda: _chunks(plaintext_home) >= 1)
        killed = _screen(recorder)
        assert killed is not None
        os.kill(killed, signal.SIGKILL)
        await awaited("new process that sees the screen", lambda: _screen(recorder) not in {None, killed})
        before = _chunks(plaintext_home)
        await awaited("two more chunks", lambda: _chunks(plaintext_home) >= before + 2)
        recorder.send_signal(signal.SIGTERM)
        code, result, _ = await _wait_for_exit(recorder)
    assert (code, result["complete"], len(_real_gaps(result["gap_notes"]))) == (0, True, 1)
    session = str(result["session"])
    verdict = answer(lucid(plaintext_home, "verify", session))
    assert (verdict["valid"], verdict["gaps"]) == (True, result["gaps"])
    video, trail = plaintext_home / "video.mp4", plaintext_home / "audit.jsonl"
    assert lucid(plaintext_home, "play", session, "--out", str(video)).returncode == 0
    assert lucid(plaintext_home, "play", session, "--stream", "audit", "--out", str(trail)).returncode == 0
    gaps = [json.loads(line) for line in trail.read_text().splitlines() if json.loads(line)["k"] == "gap"]
    assert [gap["stream"] for gap in _real_gaps(gaps)] == ["video"]
    times = subprocess.run(
        ["ffprobe", "-v", "error", "-show_entries", "packet=dts_time", "-of", "csv=p=0", str(video)],
        capture_output=True,
        check=True,
        text=True,
    ).stdout.split()
    seconds = [float(text.strip(",")) for text in times]
    assert seconds == sorted(seconds), "the second epoch does not follow the first"
    assert last_clock(video) is not None


def test_missing_program_error_names_package_to_install(plaintext_home: Path, tmp_path: Path) -> None:
    command = [sys.executable, "-m", "node", "--home", str(plaintext_home), "record", "--display", ":0"]
    with subprocess.Popen(
        ["Xvfb", "-displayfd", "1", "-nolisten", "tcp"], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
    ) as server:
        assert server.stdout is not None
        command[-1] = f":{server.stdout.readline().decode().strip()}"
        done = subprocess.run(command, env={"PATH": str(tmp_path)}, capture_output=True, text=True, check=False)
        server.terminate()
    assert done.returncode == 3
    assert "setpriv is not installed: apt-get install util-linux" in done.stderr


@pytest.mark.parametrize("others", [0, 99])
def test_full_disk_ends_session_and_keeps_sealed_data(others: int, tmp_path: Path) -> None:
    """On a 90 MB disk the reserve is enough to close the session, unless other programs use it up. The session then
    stays open until `recover`.

    At that point its journal holds 7 MB, more than releasing the records' own reserve would free.
    """
    whole, disk = tmp_path / "input", tmp_path / "disk"
    whole.write_bytes(os.urandom(60_000_000))
    disk.mkdir()
    lucid_node = f"{sys.executable} -m node --home {disk}/home --json"
    script = f"""
        mount -t tmpfs -o size=90m tmpfs {disk} || exit 77
        {lucid_node} init --insecure-plaintext-keys >/dev/null 2>&1 || exit 70
        (head -c 15000000 {whole}
         while ! ls {disk}/home/chunks/??/* >/dev/null 2>&1; do sleep 0.1; done  # its chunk, that is: the folder comes before
         while [ "$(cat {disk}/home/journals/*/0-000000000001.journal 2>/dev/null | wc -c)" -lt 6900000 ]; do sleep 0.1; done
         [ {others} = 0 ] || head -c {others}000000 /dev/zero >{disk}/others 2>/dev/null
         tail -c +15000001 {whole}) |
            {lucid_node} record --input - --chunk-bytes 8000000:8000002 >{tmp_path}/record 2>{tmp_path}/said; echo $? >{tmp_path}/code
        [ {others} != 0 ] || head -c 20000000 /dev/zero >{disk}/more  # what its chunks left
        {lucid_node} record --input {whole} >/dev/null 2>{tmp_path}/refused; echo $? >>{tmp_path}/code
        mount --options-mode ignore -o remount,size=300m {disk}
        {lucid_node} recover >{tmp_path}/recover || exit 71
        session=$({lucid_node} sessions | sed 's/.*"session": "//; s/".*//')
        {lucid_node} verify $session >{tmp_path}/verify
        {lucid_node} play $session --out {tmp_path}/out >/dev/null
    """  # noqa: E501
    done = subprocess.run(["unshare", "-m", "sh", "-c", script], capture_output=True, text=True, check=False)
    if done.returncode == 77 or "unshare" in done.stderr:
        pytest.skip(f"this machine refuses a mount namespace: {done.stderr.strip()}")
    assert done.returncode == 0, done.stderr
    assert (tmp_path / "code").read_text().split() == ["3", "3"]
    stderr = (tmp_path / "said").read_text()
    assert re.search("The disk has .+ free, enough for about ", stderr)
    assert "full" in stderr + (tmp_path / "record").read_text() or "free" in (tmp_path / "record").read_text()
    refused = (tmp_path / "refused").read_text()
    assert ("`lucid-node recover`" if others else "nothing can be recorded, the disk is full") in refused
    verdict = json.loads((tmp_path / "verify").read_text().splitlines()[-1])
    assert (verdict["valid"], verdict["complete"]) == (True, False)
    assert str(disk) not in json.dumps(verdict)
    played = (tmp_path / "out").read_bytes()
    assert len(played) > 8_000_000
    assert whole.read_bytes().startswith(played)
    closed_by_recovery = json.loads((tmp_path / "recover").read_text().splitlines()[-1])["closed"]
    assert len(closed_by_recovery) == (1 if others else 0)


def _children(recorder: "subprocess.Popen[str]") -> str:
    return Path(f"/proc/{recorder.pid}/task/{recorder.pid}/children").read_text().strip()


def _is_stopped(recorder: "subprocess.Popen[str]") -> bool:
    return Path(f"/proc/{recorder.pid}/stat").read_text().rpartition(")")[2].split()[0] == "T"


async def test_pause_stops_capture_and_marks_gap_in_each_stream(plaintext_home: Path, display: str) -> None:
    assert "nothing is being recorded" in lucid(plaintext_home, "pause").stderr
    with _record(plaintext_home, display) as recorder:
        await awaited("picture", lambda: _children(recorder) and list(plaintext_home.rglob("0-*.journal")))
        paused = answer(lucid(plaintext_home, "pause"))
        session = str(paused["session"])
        assert (paused["state"], paused["changed"], _children(recorder)) == ("paused", True, "")
        assert answer(lucid(plaintext_home, "pause", session[:8]))["changed"] is False
        left = time.time_ns() // 1_000_000
        assert lucid(plaintext_home, "resume", "ffffffff").returncode == 3
        back = time.time_ns() // 1_000_000
        resumed = answer(lucid(plaintext_home, "resume"))
        assert (resumed["session"], resumed["state"], resumed["changed"]) == (session, "recording", True)
        await awaited("picture after the pause", lambda: _children(recorder))
        # Ctrl-Z in a terminal also pauses, and `fg` resumes.
        recorder.send_signal(signal.SIGTSTP)
        await awaited("pause by ctrl-Z", lambda: _is_stopped(recorder))
        assert _children(recorder) == ""
        stopped = time.time_ns() // 1_000_000
        recorder.send_signal(signal.SIGCONT)
        await awaited("picture after the pause", lambda: _children(recorder))
        assert lucid(plaintext_home, "pause").returncode == 0
        last = time.time_ns() // 1_000_000
        recorder.send_signal(signal.SIGTERM)
        code, result, _ = await _wait_for_exit(recorder)
    assert (code, result["complete"]) == (0, True)
    assert all(note["reason"].startswith("paused") for note in _real_gaps(result["gap_notes"]))
    # On a busy machine a pause can come before the first frame after the previous one, and the two share a gap.
    for stream, at in itertools.product(("video", "audit"), (left, stopped, last)):
        notes = [note for note in result["gap_notes"] if note["stream"] == stream and "paused" in note["reason"]]
        assert any(note["first"] <= at <= note["last"] for note in notes), (stream, at, result["gap_notes"])
    assert not (plaintext_home / "journals" / session).exists()
    assert answer(lucid(plaintext_home, "verify", session))["valid"]
    trail = plaintext_home / "audit.jsonl"
    assert lucid(plaintext_home, "play", session, "--stream", "audit", "--out", str(trail)).returncode == 0
    lines = [json.loads(line) for line in trail.read_text().splitlines()]
    assert [line["k"] for line in lines if line["k"] in {"pause", "resume"}] == [
        "pause",
        "resume",
        "pause",
        "resume",
        "pause",
    ]
    for stream in ("video", "audit"):
        gaps = [line for line in lines if line["k"] == "gap" and line["stream"] == stream]
        gap = next(gap for gap in gaps if gap["reason"].startswith("paused by its owner"))
        assert gap["t"] <= left <= back <= gap["until"]


async def test_recorder_killed_while_paused_keeps_recorded_data(plaintext_home: Path, display: str) -> None:
    with _record(plaintext_home, display) as recorder:
        await awaited("picture", lambda: list(plaintext_home.rglob("0-*.journal")))
        assert lucid(plaintext_home, "pause").returncode == 0
        recorder.kill()
    closed = answer(lucid(plaintext_home, "recover"))["closed"]
    assert isinstance(closed, list)
    (session,) = closed
    verdict = answer(lucid(plaintext_home, "verify", session))
    assert (verdict["valid"], verdict["complete"]) == (True, False)
    video = plaintext_home / "video.mp4"
    assert lucid(plaintext_home, "play", session, "--out", str(video)).returncode == 0
    assert last_clock(video) is not None
