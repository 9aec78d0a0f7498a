"""A session's replication state, derived from the replica count of each sealed file."""

from typing import Any

import pytest

from consensus.ids import Digest, Millis, SessionId
from consensus.replicas.placement import REPLICAS
from node.sessions.replicas.placement import Placement, session_replication
from node.sessions.replicas.replication_status import ReplicationTally, standing_of
from node.sessions.summaries import Summary

A, B, C = (Digest(bytes([number]) * 32) for number in range(3))
SESSION = SessionId(bytes(32))
POINTER = Placement(SESSION, 0, C, 100, 5, Digest(bytes(32)), (A, B, C))


def replication_row(
    held: dict[Digest, int], *, complete: bool | None = True, files: tuple[Digest, ...] = (A, B)
) -> dict[str, Any]:
    summary = Summary(SESSION, Millis(7), complete, files)
    return session_replication(
        summary, POINTER.chunk if C in held else None, lambda file: held.get(file, 0), lambda file: file == A
    )


@pytest.mark.parametrize(
    ("held", "complete", "state"),
    [
        ({A: 3, B: 3, C: 3}, True, "replicated"),
        ({A: 3, B: 4, C: 5}, False, "replicated"),
        ({A: 3, B: 3, C: 2}, True, "sealed"),
        ({A: 3, B: 3}, True, "sealed"),
        ({A: 3, B: 2, C: 3}, False, "incomplete"),
        ({A: 3, B: 3, C: 3}, None, "open"),
    ],
)
def test_replicated_requires_close_and_replicas_of_chunks_and_archive(
    held: dict[Digest, int], complete: bool | None, state: str
) -> None:
    assert replication_row(held, complete=complete)["state"] == state


def test_surplus_replicas_are_ignored_and_worst_chunk_sets_the_count() -> None:
    row = replication_row({A: 7, B: 1})
    assert (row["chunks"], row["replicated"], row["copies"], row["copies_wanted"], row["owed"]) == (
        2,
        1,
        1,
        REPLICAS,
        2,
    )
    assert (row["here"], row["missing"]) == (1, 1)
    counted = standing_of(Summary(SESSION, Millis(7), True, (A, B)), None, {A: 7, B: 1}.__getitem__)
    assert counted == ReplicationTally(sessions=1, sessions_replicated=0, chunks_owed=1, replicas_owed=2)


def test_session_without_chunks_takes_the_state_of_its_archive() -> None:
    row = replication_row({C: 3}, files=())
    assert (row["state"], row["copies"], row["owed"]) == ("replicated", 0, 0)
