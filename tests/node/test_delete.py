"""The `delete` command: removed data, retained proofs, protected sessions and crash safety."""

import os
import shutil
from pathlib import Path
from typing import Any

import pytest
import trio

from consensus.ids import Millis, SessionId
from node.home.data_directory import Home
from node.home.settings import Config
from node.sessions.deletions.deletion import SessionDeleter
from node.sessions.deletions.queries import DELETIONS, needs_cleanup
from node.sessions.deletions.retention import NOTICE_MS, Retention
from node.sessions.index.annotations import Annotations
from node.sessions.open_home import open_for_writing
from node.sessions.recording.journal_lock import recording_lock
from node.store.chunks.files import ChunkFiles
from node.wallet.passphrases import unlock
from pipeline.proofs.deletion import Cause
from tests.node.command_line import Typed, row_of

pytestmark = pytest.mark.component


def files(home: Path) -> set[bytes]:
    return set(ChunkFiles(home / "chunks").digests())


def test_delete_removes_chunks_and_keeps_signed_records(
    recorded: str, typed: Typed, home: Path, tmp_path: Path
) -> None:
    other = typed("record", "--input", tmp_path / "input")[1]["session"]
    before = row_of(typed, recorded)
    unread = home / "journals" / recorded / "0-000000000000.damaged"
    unread.parent.mkdir(parents=True, exist_ok=True)
    unread.write_bytes(b"a journal that was not read whole")
    code, result, _ = typed("delete", recorded[:8], "--yes", "--reason", "asked for by the émigré")
    assert (code, [one["session"] for one in result["deleted"]], result["bytes"]) == (
        0,
        [recorded],
        before["bytes_out"],
    )
    assert len(files(home)) == row_of(typed, other)["chunks"]
    assert not unread.exists()
    row = row_of(typed, recorded)
    assert (row["state"], row["missing"], row["owed"], row["root"]) == ("deleted", 0, 0, before["root"])
    deletion = row["deletion"]
    assert (deletion["cause"], deletion["reason"], deletion["chunks"]) == (
        "owner",
        "asked for by the émigré",
        before["chunks"],
    )
    code, verdict, _ = typed("verify", recorded)
    assert (code, verdict["valid"], verdict["with_chunks"], verdict["deletion"]) == (0, True, False, deletion)
    assert typed("verify", recorded, "--require", "chunks")[0] == 1
    assert typed("scrub")[1]["valid"]
    assert typed("verify", other)[1]["with_chunks"]
    code, again, _ = typed("delete", recorded, "--yes")
    assert (code, again["deleted"], again["deleted_before"][0]["deletion"]) == (0, [], deletion)
    assert typed("status")[1]["replicas_owed"] == row_of(typed, other)["owed"]


def test_restoring_older_store_does_not_undo_deletion(recorded: str, typed: Typed, home: Path, tmp_path: Path) -> None:
    shutil.copytree(home / "store", tmp_path / "copy")
    typed("delete", recorded, "--yes")
    shutil.rmtree(home / "store")
    shutil.copytree(tmp_path / "copy", home / "store")
    assert typed("recover")[1]["restored"]["deletions"] == 1
    assert (row_of(typed, recorded)["state"], files(home)) == ("deleted", set())


@pytest.mark.parametrize(
    ("words", "code", "sentence"),
    [
        (("RECORDED",), 2, "confirm with `--yes`"),
        ((), 2, "name either the sessions to delete"),
        (("RECORDED", "--unknown", "--yes"), 2, "name either the sessions to delete"),
        (("beef", "--yes"), 3, "no session ID starts with beef"),
        (("zz", "--yes"), 2, "by ID or ID prefix"),
        (("RECORDED", "--yes", "--reason", "two\nlines"), 2, "one line"),
        (("RECORDED", "--yes", "--reason", "x" * 501), 2, "500 characters"),
    ],
)
def test_invalid_arguments_delete_nothing(
    words: tuple[str, ...], code: int, sentence: str, recorded: str, typed: Typed, home: Path
) -> None:
    before = files(home)
    outcome = typed("delete", *(recorded if word == "RECORDED" else word for word in words))
    assert (outcome[0], sentence in outcome[2]) == (code, True), outcome
    assert files(home) == before


def test_legal_hold_blocks_deletion_and_shows_reason(recorded: str, typed: Typed, home: Path, tmp_path: Path) -> None:
    other = typed("record", "--input", tmp_path / "input")[1]["session"]
    typed("hold", recorded, "--reason", "case 7")
    before = files(home)
    code, _, output = typed("delete", other, recorded, "--yes")
    assert (code, "legal hold (case 7)" in output, "--release" in output) == (1, True, True)
    assert files(home) == before, "not even the other one, which was asked for with it"
    typed("hold", recorded, "--release")
    assert typed("delete", recorded, "--yes")[0] == 0


def test_session_being_recorded_is_not_deleted(recorded: str, typed: Typed, home: Path) -> None:
    folder = home / "journals" / recorded
    folder.mkdir(parents=True, exist_ok=True)
    with recording_lock(folder):
        code, _, output = typed("delete", recorded, "--yes")
    assert (code, "being recorded" in output) == (3, True)
    assert files(home)


class Killed(BaseException):
    pass


async def test_deletion_is_atomic_when_killed_at_any_step(
    recorded: str, home: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Kill the deletion at each commit and at each file removal."""
    session, secrets = SessionId(bytes.fromhex(recorded)), unlock(Home(home), None)
    outcomes = []
    for at in range(30):
        copy = tmp_path / f"killed-{at}"
        shutil.copytree(home, copy, ignore=shutil.ignore_patterns("control"))
        steps = [0]

        def step(steps: list[int] = steps, at: int = at) -> None:
            steps[0] += 1
            if steps[0] > at:
                raise Killed

        async def run(copy: Path, dies: bool) -> bool:
            async with open_for_writing(Home(copy), Config(), secrets) as opened:
                commit, remove = opened.store.commit, opened.chunks.delete

                async def committed(ops: Any) -> int:
                    step()
                    return await commit(ops)

                def removed(digest: Any) -> None:
                    step()
                    remove(digest)

                deletions = SessionDeleter(
                    opened.library, Annotations(opened.store, opened.chunks, secrets), lambda: Millis(5)
                )
                if dies:
                    monkeypatch.setattr(opened.store, "commit", committed)
                    monkeypatch.setattr(opened.chunks, "delete", removed)
                    await deletions.delete(session, Cause.OWNER, "")
                elif needs_cleanup(opened.store):
                    await deletions.finish()
                    assert not needs_cleanup(opened.store)
                return await opened.store.get(DELETIONS, (session,)) is not None

        try:
            await run(copy, True)
        except* Killed:
            pass
        else:
            break
        is_deleted = await run(copy, False)
        assert (files(copy) == set()) is is_deleted
        outcomes.append(is_deleted)
    assert outcomes == sorted(outcomes)
    assert set(outcomes) == {False, True}
    assert len(outcomes) >= 5


async def test_other_device_applies_deletion_unless_session_is_on_hold(
    recorded: str, home: Path, tmp_path: Path
) -> None:
    """The other devices have the same sessions, as after a restore. The deletion arrives through the session index."""
    session, secrets = SessionId(bytes.fromhex(recorded)), unlock(Home(home), None)
    others = [tmp_path / "other", tmp_path / "held"]
    for other in others:
        shutil.copytree(home, other)
    async with open_for_writing(Home(home), Config(), secrets) as opened:
        deletions = SessionDeleter(opened.library, Annotations(opened.store, opened.chunks, secrets), lambda: Millis(5))
        await deletions.delete(session, Cause.OWNER, "")
        output = await deletions.annotations.pending_bodies()
    for other in others:
        async with open_for_writing(Home(other), Config(), secrets) as opened:
            deletions = SessionDeleter(
                opened.library, Annotations(opened.store, opened.chunks, secrets), lambda: Millis(6)
            )
            assert await deletions.apply_remote_deletions() == []
            if other.name == "held":
                await deletions.annotations.edit(lambda index: index.hold(session, Millis(1), "case 7"))
            assert await deletions.annotations.merge(output) == len(output)
            assert await deletions.apply_remote_deletions() == ([] if other.name == "held" else [session])
            assert await deletions.apply_remote_deletions() == []
        assert bool(files(other)) is (other.name == "held")


def test_retention_deletes_a_day_after_notice_and_respects_holds(
    recorded: str, typed: Typed, home: Path, tmp_path: Path
) -> None:
    held = typed("record", "--input", tmp_path / "input")[1]["session"]
    typed("hold", held)
    session, began = SessionId(bytes.fromhex(recorded)), row_of(typed, recorded)["ended"]
    secrets, clock, setting = unlock(Home(home), None), [began], [90 * 86_400]

    async def days() -> None:
        async with open_for_writing(Home(home), Config(), secrets) as opened:
            deletions = SessionDeleter(
                opened.library, Annotations(opened.store, opened.chunks, secrets), lambda: Millis(clock[0])
            )
            retention = Retention(deletions, lambda: setting[0], lambda: Millis(clock[0]))

            async def at(days: float) -> tuple[list[SessionId], list[SessionId]]:
                clock[0] = began + round(days * NOTICE_MS)
                return tuple(await retention.apply())  # type: ignore[return-value]

            assert await at(89.9) == ([], [])
            assert await at(30_000) == ([], [session]), "a clock that jumped ahead deletes nothing"
            assert await at(89.9) == ([], [])
            assert await at(90) == ([], [session])
            assert await at(90.9) == ([], [session])
            setting[0] = 0
            assert await at(95) == ([], [])
            setting[0] = 80 * 86_400
            assert await at(95) == ([], [session]), "another setting is told anew"
            assert await at(96) == ([session], [])
            assert await at(97) == ([], [])

    trio.run(days)
    row = row_of(typed, recorded)
    assert (row["deletion"]["cause"], row["deletion"]["reason"]) == ("retention", "older than 80 days")
    assert row_of(typed, held)["state"] == "sealed"
    (entry,) = typed("log", "--search", "delete")[1]["entries"]
    assert (entry["actor"], entry["details"]) == (
        "node",
        {"session": recorded, "reason": "retention: older than 80 days"},
    )


def test_delete_unknown_removes_unreferenced_files_if_confirmed(recorded: str, typed: Typed, home: Path) -> None:
    kept = files(home)
    shutil.rmtree(home / "store")
    (home / "redo").unlink()
    assert typed("recover")[1]["unknown"]["files"] == len(kept)
    assert typed("delete", "--unknown")[0] == 2
    assert files(home) == kept
    code, result, _ = typed("delete", "--unknown", "--yes")
    assert (code, result["files"], files(home)) == (0, len(kept), set())
    assert os.listdir(home / "chunks")
