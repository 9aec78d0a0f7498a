"""A session's age comes from its records, and retention is applied and reported without a daemon."""

import os
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from consensus.ids import Millis
from consensus.records import pack, unpack
from node.health.check_home import records
from node.home.data_directory import Home
from node.sessions.deletions.age import NOTICE_MS as DAY_MS
from node.sessions.read_home import open_for_reading
from node.sessions.recording.recorder import Recorder
from node.sessions.records import WRITTEN
from node.store import Delete, Put
from pipeline.clock import ClockSet
from pipeline.proofs.manifest import Closer, Manifest, Signed
from tests.node.alerts.stored_rows import commit
from tests.node.command_line import Typed

pytestmark = pytest.mark.component
SetDay = Callable[[float], None]


@pytest.fixture
def set_day(home: Path, recorded: str, monkeypatch: pytest.MonkeyPatch) -> SetDay:
    """Retain sessions for 90 days, and return a function that moves the wall clock but not the session clock."""
    Home(home).write_settings({"retention": "90 days"})
    real = time.time_ns
    return lambda day: monkeypatch.setattr(time, "time_ns", lambda: real() + round(day * DAY_MS) * 10**6)


def touch_chunks(home: Path) -> None:
    for file in (home / "chunks").rglob("*"):
        os.utime(file, ns=(time.time_ns(),) * 2)


def due(typed: Typed) -> list[str]:
    return typed("recover")[1]["retention"]["due"]


def store_without_write_time(home: Path, session: str, **manifest_fields: object) -> None:
    key = (bytes.fromhex(session),)
    with open_for_reading(Home(home).records) as reader:
        signed = unpack(Signed, reader.get("manifests", key))
    body = pack(replace(unpack(Manifest, signed.body), **manifest_fields))
    commit(Home(home), [Put("manifests", key, pack(replace(signed, body=body))), Delete(WRITTEN, key)])


@pytest.mark.parametrize("is_released", [False, True])
def test_copy_keeps_the_age(recorded: str, typed: Typed, home: Path, set_day: SetDay, is_released: bool) -> None:
    if is_released:
        store_without_write_time(home, recorded)
    set_day(200)
    touch_chunks(home)
    assert due(typed) == [recorded]


def test_session_with_a_late_clock_is_kept(recorded: str, typed: Typed, tmp_path: Path, set_day: SetDay) -> None:
    typed("hold", recorded)
    set_day(1000)
    late = typed("record", "--input", tmp_path / "input")[1]["session"]
    assert (typed("status")[1]["retention_overdue"], due(typed)) == (0, [])
    set_day(1091)
    assert due(typed) == [late]


@pytest.mark.parametrize("was_interrupted", [False, True])
def test_released_session_with_a_late_clock_is_kept(
    recorded: str, typed: Typed, home: Path, set_day: SetDay, was_interrupted: bool
) -> None:
    set_day(1000)
    if was_interrupted:
        store_without_write_time(home, recorded, closer=Closer.IDENTITY)
        touch_chunks(home)
    else:
        recorder = Recorder()
        recorder._clock_set(ClockSet(Millis(0), Millis(0), Millis(1000 * DAY_MS)))
        store_without_write_time(home, recorded, incidents=tuple(recorder.notes))
    assert due(typed) == []
    set_day(1091)
    touch_chunks(home)
    assert due(typed) == [recorded]


def test_overdue_sessions_are_reported(recorded: str, typed: Typed, home: Path, set_day: SetDay) -> None:
    def is_overdue() -> bool:
        is_found = "retention.overdue" in [finding.code for finding in records(Home(home))]
        assert typed("status")[1]["retention_overdue"] == is_found
        return is_found

    assert not is_overdue()
    set_day(200)
    assert is_overdue()
    assert (due(typed), is_overdue()) == ([recorded], False)
    set_day(201)
    assert is_overdue()
    assert (typed("recover")[1]["retention"]["deleted"], is_overdue()) == ([recorded], False)


@pytest.mark.parametrize("command", ["backup", "record", "recover"])
def test_commands_delete_after_the_notice_also_in_backups(
    recorded: str, typed: Typed, home: Path, tmp_path: Path, set_day: SetDay, command: str
) -> None:
    (destination := tmp_path / "usb").mkdir()
    assert typed("backup", "--to", destination)[0] == 0
    options = {"backup": ("--to", destination), "record": ("--input", tmp_path / "input"), "recover": ()}[command]
    for day, is_kept in ((200, True), (201, False)):
        set_day(day)
        assert typed(command, *options)[0] == 0
        assert (typed("sessions")[1]["sessions"][0]["state"] == "sealed") is is_kept
        assert any(file.is_file() for file in destination.glob("**/chunks/**/*")) is is_kept
