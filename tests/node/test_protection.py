"""All commands give the same answer to whether a session would survive the loss of its disk."""

import os
import random
import re
from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest

from consensus.encoding import encode
from consensus.ids import Digest, Millis, SessionId
from consensus.records import pack
from node.backup_destinations.outcomes import BackupAccount, save_backup_status
from node.backup_destinations.receipts import BackupReceipt
from node.backup_destinations.registry import load_receipts, remove_receipt, save_receipt, withdraw_sessions
from node.cli import main
from node.health import check_home
from node.health.metrics import format_metrics
from node.health.monitor import check_once
from node.health.report_data import collect_report_data
from node.home.data_directory import Home
from node.home.disks import is_same_disk
from node.overlay.replicas.custody import TABLE as CUSTODIES
from node.sessions.deletions.queries import DELETIONS
from node.sessions.protection import GRACE_MS, LEVELS, KnownBackups, describe_totals, without_second_copy
from node.sessions.read_home import open_for_reading
from node.sessions.replicas.placement import DOSSIERS, STANDING, WANTED, Placement
from node.sessions.replicas.replication_status import TOTALS, ReplicationTally, standing_of, standing_rows
from node.sessions.summaries import Summary
from node.store import Put
from pipeline.clock import wall_ms
from tests.node.alerts.stored_rows import commit
from tests.node.command_line import Typed
from tests.node.health.daemon_status import DAEMON_STATUS

pytestmark = pytest.mark.component


def test_commands_alerts_and_metrics_agree(recorded: str, typed: Typed, home: Path, capsys) -> None:
    state, session = Home(home).backups, SessionId(bytes.fromhex(recorded))

    def expect(level: str, words: str, *codes: str) -> None:
        assert typed("sessions")[1]["sessions"][0]["protection"]["level"] == level
        totals = typed("status")[1]["protection"]
        assert {name: totals[name] for name in LEVELS if totals[name]} == {level: 1}
        assert collect_report_data(Home(home), wall_ms()).protection == describe_totals(totals, has_network=False)
        health = check_once(Home(home), wall_ms())
        assert {code for code in health.found if code.startswith(("backup.", "sessions."))} == {*codes}
        assert f'level="{level}"}} 1\n' in format_metrics(DAEMON_STATUS, health)
        for command in ("status", "sessions"):
            main(["--home", str(home), command])
            printed = capsys.readouterr().out
            assert words in printed
            assert not re.search("replica|chain|storage node|copies", printed)

    expect("unprotected", "only on this disk", "sessions.unprotected")
    save_backup_status(state, BackupAccount(wall_ms(), wall_ms(), "/usb"))
    expect("unconfirmed", "backup not confirmed", "backup.unconfirmed")
    remove_receipt(state, "/usb")
    expect("unprotected", "only on this disk", "sessions.unprotected")
    good = BackupReceipt("/usb", wall_ms(), complete=frozenset([session]))
    save_receipt(state, replace(good, same_disk=True))
    expect("unprotected", "only on this disk", "backup.same_disk")
    save_receipt(state, replace(good, with_recordings=False, complete=frozenset()))
    expect("unprotected", "only on this disk", "backup.no_recordings")
    save_receipt(state, good)
    expect("backed_up", "backed up at /usb (")
    withdraw_sessions(state, "/usb", [session])
    expect("unprotected", "only on this disk", "sessions.unprotected")


def test_stopped_member_is_warned_of_unprotected_sessions(recorded: str, typed: Typed, home: Path) -> None:
    assert typed("network", "create", "club", "--mode", "sandbox", "--out", home.with_name("club"))[1]["joined"]
    assert "sessions.unprotected" in {finding.code for finding in check_home.check_backup(Home(home))}


def test_deleted_session_has_no_protection_and_no_size(recorded: str, typed: Typed, home: Path, capsys) -> None:
    typed("delete", recorded, "--yes")
    assert typed("sessions")[1]["sessions"][0]["protection"] is None
    assert not any(typed("status")[1]["protection"].values())
    assert not collect_report_data(Home(home), wall_ms()).protection
    main(["--home", str(home), "sessions"])
    assert capsys.readouterr().out.splitlines()[1].endswith("UTC  deleted")


def test_totals_count_each_local_session_once(home: Path) -> None:
    rng = random.Random(1)
    rows = [Put(STANDING, TOTALS, encode(ReplicationTally())), Put(DOSSIERS, (b"any",), b"")]
    backed_up, expected = {SessionId(b"\7" * 32)}, Counter[str]()
    for started in map(Millis, range(1, 1200)):
        session = SessionId(bytes(rng.choices(b"\0\xff\5\6", k=32)))  # bytes that the key encoding escapes or uses
        is_deleted, is_replicated, is_backed_up = (rng.random() < 0.4 for _ in range(3))
        rows += [Summary(session, started, True, (), started, root=Digest(bytes(32))).row()]
        rows += [
            Put("sessions", (session,), b""),
            *standing_rows(started, session, ReplicationTally(1, +is_replicated)),
        ]
        rows += [Put(DELETIONS, (session,), b"")] * is_deleted
        backed_up.update([session] * is_backed_up)
        expected["replicated" if is_replicated else "backed_up" if is_backed_up else "unprotected"] += not is_deleted
    commit(Home(home), rows)
    backups = KnownBackups([BackupReceipt(title, Millis(0), complete=frozenset(backed_up)) for title in "ab"], 0)
    with open_for_reading(Home(home).records) as reader:
        assert backups.totals(reader, Millis(GRACE_MS)) == {**expected, "unconfirmed": 0, "overdue": False}
        assert backups.totals(reader, Millis(2 * GRACE_MS))["overdue"]


def partly_replicated_rows(rng: random.Random, started: Millis, wanted: int) -> tuple[list[Put], list[int]]:
    """Return the rows of a closed session, and the copies of each chunk and, last, of its metadata archive."""
    session = SessionId(rng.randbytes(32))
    *chunks, dossier = files = [Digest(rng.randbytes(32)) for _ in range(rng.randint(2, 4))]
    copies = {file: rng.choice([0, 1, wanted - 1, wanted - 1, wanted, wanted]) for file in files}
    summary = Summary(session, started, True, tuple(chunks), started, root=Digest(bytes(32)))
    standing = standing_of(summary, dossier, copies.__getitem__, wanted)
    rows = [summary.row(), Put("sessions", (session,), b""), Put("manifests", (session,), b"")]
    rows += [Put(DOSSIERS, (session,), pack(Placement(session, 0, dossier, 1, 0, dossier, (dossier,) * 3)))]
    for file, count in copies.items():
        holders = [[b"", b"", is_live] for is_live in [True] * count + [False]]
        rows += [Put(CUSTODIES, ("at", file), encode([1, b"", b"", True, None, holders, []]))]
    return rows + standing_rows(started, session, standing), [*copies.values()]


@pytest.mark.parametrize("has_backup", [False, True])
@pytest.mark.parametrize("wanted", [2, 4])
def test_session_lacks_a_second_copy_only_if_a_part_has_none(home: Path, wanted: int, has_backup: bool) -> None:
    rng = random.Random(wanted)
    sessions = [partly_replicated_rows(rng, Millis(started), wanted) for started in range(1, 200)]
    least = Counter(min(copies) for _, copies in sessions)
    totals = Put(STANDING, TOTALS, encode(ReplicationTally(len(sessions), least[wanted])))
    commit(Home(home), [totals, Put(STANDING, WANTED, encode([wanted, True]))])
    commit(Home(home), [row for rows, _ in sessions for row in rows])
    backups = KnownBackups([BackupReceipt("a", Millis(0))] * has_backup, 0)
    with open_for_reading(Home(home).records) as reader:
        counted = backups.totals(reader, Millis(0))
    assert (counted["replicated"], counted["unprotected"]) == (least[wanted], len(sessions) - least[wanted])
    assert 0 < without_second_copy(counted) == least[0] < counted["unprotected"]


def test_damaged_receipt_counts_as_absent(tmp_path: Path) -> None:
    whole, partial = SessionId(b"\n" * 32), SessionId(bytes(32))
    receipt = BackupReceipt("/é\n\udcff", Millis(5), complete=frozenset([whole]), present=frozenset([whole, partial]))
    save_receipt(tmp_path, receipt)
    assert load_receipts(tmp_path) == [receipt]
    (file,) = tmp_path.rglob("*.receipt")
    file.write_bytes(file.read_bytes()[:-1])
    assert load_receipts(tmp_path) == []


@pytest.mark.parametrize("is_subvolume", [False, True])
@pytest.mark.parametrize(
    ("device", "is_same"), [("sda/sda2", True), ("dm-1", True), ("loop0", True), ("sdb/sdb1", False)]
)
def test_volumes_count_as_their_disk(tmp_path: Path, device: str, is_same: bool, is_subvolume: bool) -> None:
    """The test directory plays sda1, and /proc plays the other device."""
    devices = tmp_path / "sys/devices"

    def link(name: str, target: str) -> None:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).symlink_to(devices / target)

    def write(file: Path, line: str) -> None:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"{line}\n")

    def number(path: Path) -> str:
        return f"{os.major(path.stat().st_dev)}:{os.minor(path.stat().st_dev)}"

    for partition in ("sda/sda1", "sda/sda2", "sdb/sdb1"):
        write(devices / partition / "partition", partition[-1])
    write(devices / "loop0/loop/backing_file", str(tmp_path))
    link("sys/devices/dm-0/slaves/sda2", "sda/sda2")
    link("sys/devices/dm-1/slaves/dm-0", "dm-0")
    link(f"sys/dev/block/{number(tmp_path)}", "sda/sda1")
    name, other = Path(device).name, Path("/proc")
    write(tmp_path / "proc/self/mounts", f"/dev/sda1 / ext4 rw 0 0\n/dev/{name} /proc btrfs rw,subvol=/a 0 0")
    link(f"sys/class/block/{name}" if is_subvolume else f"sys/dev/block/{number(other)}", device)
    assert is_same_disk(tmp_path, other, tmp_path) is is_same
    assert not is_same_disk(tmp_path, tmp_path / "missing", tmp_path)
