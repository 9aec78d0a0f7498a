"""The files of the administrative log: concurrent writers, crashes, tampering, searching and exporting."""

import fcntl
import json
import subprocess
import sys
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path

import pytest
import trio

from consensus.signing import KeyPair
from node.admin_log.details import TEXT_MAX, loggable
from node.admin_log.entries import STARTED, SUCCEEDED, AdminEvent, chain, decode_entry, encode_entry, hash_of
from node.admin_log.export import export_log
from node.admin_log.files import LogFiles
from node.admin_log.search import LogQuery, search_log
from node.admin_log.signing import keep_signed
from node.admin_log.verification import verify_folder, verify_lines
from node.admin_log.writer import AdminLog
from node.exits import CheckFailedError, UsageError
from node.runtime.log import EventLog
from tests.system.waiting import within
from tests.torn_writes import torn_ends

KEY = KeyPair.from_seed(bytes(range(32)))
OTHER_KEY = KeyPair.from_seed(bytes(32))


def event(action: str = "watch", outcome: str = SUCCEEDED, of: int | None = None, **details: str) -> AdminEvent:
    return AdminEvent("account:ann", "web", action, outcome, details, of)


def faults(folder: Path) -> tuple[str, ...]:
    return verify_folder(folder, folder / "no-node-id").faults


@pytest.fixture
def lines(tmp_path: Path) -> list[bytes]:
    """The lines of a log in `tmp_path` with five entries, of which the second and the last are signed."""
    for number in range(1, 6):
        AdminLog(tmp_path, KEY if number in {2, 5} else None).append(event(reason=f"case {number}"))
    return list(LogFiles(tmp_path).lines())


def rewrite(folder: Path, lines: list[bytes]) -> None:
    LogFiles(folder).segment_for(1).write_bytes(b"".join(line + b"\n" for line in lines))


def rehashed(lines: list[bytes]) -> list[bytes]:
    """Change the third entry and repair the chain, as someone without the key can."""
    entries = [json.loads(line) for line in lines]
    entries[2]["actor"] = "account:bob"
    for before, entry in pairwise(entries[1:]):
        entry["prev"] = before["hash"]
        entry["hash"] = hash_of(entry)
    return [encode_entry(entry).rstrip() for entry in entries]


def test_the_example_in_the_format_specification_is_what_is_written() -> None:
    line = encode_entry(chain(event("release", reason="Fall 17 ist erledigt ✓"), 1_798_031_258_000, None, KEY))
    assert line.decode() in (Path(__file__).parents[3] / "docs/internals/formats/storage.md").read_text()
    assert verify_lines([line]).signer == KEY.public.hex()


@pytest.mark.component
def test_processes_append_at_once_across_segments(tmp_path: Path) -> None:
    script = f"""if True:
        import pathlib, sys
        from consensus.signing import KeyPair
        from node.admin_log import entries, writer
        writer.SEGMENT_BYTES = 2000
        key = KeyPair.from_seed(bytes(32)) if sys.argv[1] == "signer" else None
        log = writer.AdminLog(pathlib.Path({str(tmp_path)!r}), key)
        print(flush=True), sys.stdin.read()
        for number in range(20):
            log.append(entries.AdminEvent(sys.argv[1], "command", str(number), "succeeded", {{}}))
    """
    names = ("signer", "one", "two")
    writers = [
        subprocess.Popen([sys.executable, "-c", script, name], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        for name in names
    ]
    for writer in writers:
        writer.stdout.readline()
    for writer in writers:
        writer.stdin.close()
    for writer in writers:
        with writer:
            assert writer.wait() == 0
    entries = [*LogFiles(tmp_path).newest_first()][::-1]
    for name in names:
        assert [entry["action"] for entry in entries if entry["actor"] == name] == [*map(str, range(20))]
    assert (faults(tmp_path), len(LogFiles(tmp_path).segments()) > 5) == ((), True)


@pytest.mark.parametrize(
    ("change", "fault"),
    [
        (lambda lines: [line.replace(b"case 3", b"case 8") for line in lines], "entry 3 was changed"),
        (lambda lines: [*lines[:2], *lines[3:]], "entry 4 follows entry 2"),
        (lambda lines: [*lines[:2], lines[3], lines[2], lines[4]], "entry 4 follows entry 2"),
        (lambda lines: [*lines[:2], b"\0" * 40, *lines[2:]], "line 3 is not an entry"),
        (lambda lines: [lines[0].replace(b"{", b'{"actor":"account:bob",', 1), *lines[1:]], "line 1 is not an entry"),
        (rehashed, "entry 5 has an invalid signature"),
    ],
)
def test_tampering_is_found_in_an_export(lines: list[bytes], change: Callable, fault: str) -> None:
    assert verify_lines(lines).faults == ()
    assert fault in verify_lines(change(lines)).faults[0]


def test_an_export_may_be_partial_or_reformatted(lines: list[bytes]) -> None:
    verdict = verify_lines([json.dumps(json.loads(line), sort_keys=True).encode() + b"\r\n" for line in lines[1:4]])
    assert (verdict.faults, verdict.entries, verdict.unsigned, verdict.signer) == ((), 3, 2, KEY.public.hex())


@pytest.mark.parametrize("removes_latest", [False, True])
def test_a_cut_log_stays_invalid_after_the_next_signature(
    tmp_path: Path, lines: list[bytes], *, removes_latest: bool
) -> None:
    rewrite(tmp_path, lines[:2])
    if removes_latest:
        LogFiles(tmp_path).latest_file.unlink()
    (problem,) = faults(tmp_path)
    AdminLog(tmp_path, KEY).append(event())
    assert faults(tmp_path) == (f"entry 3 reports that {problem}",)


def test_a_home_rejects_a_lost_start_and_another_signer(tmp_path: Path, lines: list[bytes]) -> None:
    (tmp_path / "node-id").write_text(OTHER_KEY.public.hex())
    assert "another key than this node's" in verify_folder(tmp_path, tmp_path / "node-id").faults[0]
    rewrite(tmp_path, lines[1:])
    assert faults(tmp_path) == ("the entries before entry 2 are missing",)


def test_a_torn_write_is_no_fault_and_is_noted(tmp_path: Path, lines: list[bytes]) -> None:
    for seq, end in enumerate(torn_ends(lines[0] + b"\n", stale=b"\n".join([*lines, b""])), 6):
        with LogFiles(tmp_path).segment_for(1).open("ab") as file:
            file.write(end)
        assert faults(tmp_path) == ()
        assert AdminLog(tmp_path).append(event()) == seq
        assert (faults(tmp_path), LogFiles(tmp_path).last()["details"]) == ((), {"torn_bytes": str(len(end))})


@pytest.mark.parametrize("is_signed", [False, True])
def test_a_damaged_last_entry_is_kept_as_a_fault(tmp_path: Path, lines: list[bytes], *, is_signed: bool) -> None:
    rewrite(tmp_path, [*lines[:4], bytes(40)] if is_signed else [*lines, lines[2].replace(b"seq", b"sep")])
    AdminLog(tmp_path).append(event())
    assert any("is not an entry" in fault for fault in faults(tmp_path))


def test_a_stuck_lock_times_out_and_the_loss_is_counted(
    tmp_path: Path, lines: list[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.admin_log.writer.LOCK_WAIT_S", 0)
    log = AdminLog(tmp_path)
    with (tmp_path / ".lock").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert (log.try_append(event()), log.try_append(event())) == (None, None)
    assert log.try_append(event()) == len(lines) + 1
    assert LogFiles(tmp_path).last()["details"] == {"unlogged_before": "2"}


async def test_the_daemon_signs_entries_of_processes_without_keys(tmp_path: Path) -> None:
    AdminLog(tmp_path).append(event())
    async with trio.open_nursery() as nursery:
        nursery.start_soon(keep_signed, tmp_path, KEY, EventLog())
        with within(lambda: "no signature"):
            while "signature" not in LogFiles(tmp_path).last():
                await trio.sleep(0.01)
        nursery.cancel_scope.cancel()
    AdminLog(tmp_path, KEY).sign()
    verdict = verify_folder(tmp_path, tmp_path / "none")
    assert (verdict.faults, verdict.entries, verdict.unsigned) == ((), 2, 0)


def test_pages_list_each_action_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.admin_log.writer.SEGMENT_BYTES", 900)
    log = AdminLog(tmp_path)
    log.append(event("crashed", STARTED))
    for number in range(7):
        details = {"session": f"{number}bcdef", "reason": "Größe"}
        log.append(event("hold", of=log.append(event("hold", STARTED, **details)), **details))
        AdminLog(tmp_path, KEY).sign()
    listed, before = [], None
    for _ in range(3):
        page = search_log(tmp_path, LogQuery(), 3, before)
        listed += [(entry["action"], entry["outcome"]) for entry in page["entries"]]
        before = page["next"]
    assert (listed, before) == ([("hold", SUCCEEDED)] * 7 + [("crashed", STARTED)], None)
    for query, count in (
        (LogQuery("ANN grösse"), 7),
        (LogQuery("bob hold"), 0),
        (LogQuery(session="3bc"), 1),
        (LogQuery(session="3bcdef01"), 1),
        (LogQuery(outcome=STARTED), 1),
        (LogQuery(until=1), 0),
        (LogQuery(since=2**50), 0),
    ):
        assert len(search_log(tmp_path, query, None)["entries"]) == count


def test_exports_continue_at_their_cursor(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.admin_log.writer.SEGMENT_BYTES", 500)
    cursor, exported = "", b""
    for count in (0, 1, 4, 0, 3):
        for _ in range(count):
            AdminLog(tmp_path, KEY).append(event())
        export = export_log(tmp_path, cursor)
        if count == 3:
            AdminLog(tmp_path).append(event("late"))
        data = b"".join(export.blocks)
        assert export.entries == data.count(b"\n") == count
        cursor, exported = export.cursor, exported + data
    assert [decode_entry(line)["seq"] for line in exported.splitlines()] == [*range(1, 9)]
    assert verify_lines(exported.splitlines()).faults == ()
    with pytest.raises(CheckFailedError, match="entry 8 is not the one"):
        export_log(tmp_path, f"8:{'ab' * 32}")
    with pytest.raises(UsageError):
        export_log(tmp_path, "8")


def test_only_listed_arguments_are_logged() -> None:
    secret = dict.fromkeys(("passphrase", "code", "csrf", "secret", "invitation", "text", "q", "link"), "hunter2")
    known = {"to": "mongodb://ann:hunter2@host", "scope": ["watch", "pay"], "force": False, "role": "\udc80"}
    assert loggable(secret | known) == {"link": "yes", "scope": "watch pay", "role": "\\udc80"}
    assert loggable({"reason": "x" * (TEXT_MAX + 5)})["reason"].endswith("x… (5 more characters)")
