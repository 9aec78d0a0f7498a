"""A recording under a clock that is behind warns, says so, and is kept for its whole retention period."""

import time

import pytest
import trio

from consensus.ids import Millis, SessionId
from node.home.data_directory import Home
from node.home.settings import Config
from node.sessions import clock_floor
from node.sessions.clock_floor import RELEASED_MS, clock_behind
from node.sessions.deletions.age import FIRST_RELEASE_MS, NOTICE_MS
from node.sessions.deletions.deletion import SessionDeleter
from node.sessions.deletions.retention import Retention
from node.sessions.index.annotations import Annotations
from node.sessions.open_home import open_for_writing
from node.sessions.replicas.replication_status import oldest_start
from node.wallet.passphrases import unlock
from pipeline.clock import wall_ms
from pipeline.proofs.manifest import new_note
from pipeline.proofs.wording import CLOCK_BEHIND, ONE_APPLICATION
from pipeline.sealing.participants import load_notes, save_notes

pytestmark = pytest.mark.component

DAY = NOTICE_MS


@pytest.fixture(autouse=True)
def _no_time_service(monkeypatch):
    monkeypatch.setattr(clock_floor, "is_synchronised", lambda: False)


def record_at(typed, tmp_path, at):
    (tmp_path / "input").write_bytes(b"x" * 1000)
    behind_ns = (wall_ms() - at) * 1_000_000
    with pytest.MonkeyPatch.context() as patch:
        real = time.clock_gettime_ns
        patch.setattr("time.clock_gettime_ns", lambda kind: real(kind) - behind_ns * (kind == time.CLOCK_REALTIME))
        patch.setattr("time.time_ns", lambda: real(time.CLOCK_REALTIME) - behind_ns)
        code, result, error = typed("record", "--input", tmp_path / "input")
    assert code == 0
    return SessionId(bytes.fromhex(result["session"])), error


def retention_at(home, *times):
    """Return what a retention of 90 days deletes at each time, and from when a session counts as under-replicated."""

    async def apply():
        async with open_for_writing(Home(home), Config(), unlock(Home(home), None)) as opened:
            annotations, deleted = Annotations(opened.store, opened.chunks, opened.secrets), []
            for now in times:
                deleter = SessionDeleter(opened.library, annotations, lambda now=now: Millis(now))
                retention = Retention(deleter, lambda: 90 * 86_400, lambda now=now: Millis(now), opened.home)
                deleted.append(len((await retention.apply()).deleted))
            sessions = [(key[0], key[1]) async for key, _ in opened.store.scan("summaries")]
            return deleted, oldest_start(sessions, opened.store.peek)

    return trio.run(apply)


@pytest.mark.parametrize("behind_days", [2, 266])
def test_age_counts_from_the_first_trustworthy_clock(behind_days, home, typed, tmp_path):
    wrong, now = RELEASED_MS - behind_days * DAY, wall_ms()
    session, error = record_at(typed, tmp_path, wrong)
    assert "before this release of Lucid was created, so this recording gets a wrong time" in error
    assert CLOCK_BEHIND in str(typed("verify", session.hex())[1])
    assert retention_at(home, wrong + DAY) == ([0], 0)
    assert retention_at(home, now, now + 2 * DAY, now + 88 * DAY, now + 90 * DAY) == ([0, 0, 0, 0], now)
    assert retention_at(home, now + 91 * DAY)[0] == [1]


def test_session_from_before_lucid_that_0_7_0_did_not_doubt_is_kept(home, typed, tmp_path, monkeypatch):
    monkeypatch.setattr("node.sessions.recording.record.clock_behind", lambda *_: None)
    record_at(typed, tmp_path, FIRST_RELEASE_MS - 200 * DAY)
    monkeypatch.setattr("node.store.chunks.files.ChunkFiles.write_time", lambda *_: FIRST_RELEASE_MS / 1000 - 1e7)
    now = wall_ms()
    days = (0, 2, 4, 88, 89, 90)
    assert retention_at(home, *(now + day * DAY for day in days))[0] == [0, 0, 0, 0, 0, 1]


def test_own_newest_record_discredits_only_an_unsynchronised_clock(home, typed, tmp_path, monkeypatch):
    now = wall_ms()
    assert "wrong time" not in record_at(typed, tmp_path, now + 10 * DAY)[1]
    assert "before this node's recording of" in clock_behind(Home(home), now)
    assert "clock.behind" in [finding["code"] for finding in typed("doctor")[1]["findings"]]
    assert clock_behind(Home(home), now + 10 * DAY) is None
    monkeypatch.setattr(clock_floor, "is_synchronised", lambda: True)
    assert clock_behind(Home(home), now) is None


def test_note_on_the_clock_survives_those_on_the_guests(tmp_path):
    notes = [new_note(Millis(1), CLOCK_BEHIND), new_note(Millis(1), ONE_APPLICATION)]
    for note in (*notes, notes[1]):
        save_notes(tmp_path, [note])
    assert [*load_notes(tmp_path)] == notes
