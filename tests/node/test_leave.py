"""The output of `leave` while replicas are transferred to other nodes, and when no node accepts them."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from node.cli import main
from node.control.client import NoDaemonError
from node.health.departure import departure_waits
from node.home.peer_names import PeerNames
from node.joining import leaving
from node.overlay.replicas.excess import HandoverConditions, HandoverState

pytestmark = pytest.mark.component

BEGUN: dict[str, Any] = {
    "leaving": True,
    "done": False,
    "replicas": 4,
    "replica_bytes": 64_000_000,
    "last_copies": 1,
    "scarce_copies": 2,
    "untaken": 0,
    "not_before": 1_800_000_000_000,
    "chunks_owed": 0,
    "replicas_owed": 0,
}
DEAD_DISK = {"code": "disk", "needs_action": True, "message": "the disk is dead: replace it"}
RESIGNING = {"code": "vote", "needs_action": False, "message": "it resigns"}
GONE = NoDaemonError(Path("home"))
DONE = BEGUN | dict.fromkeys(("replicas", "replica_bytes", "last_copies", "scarce_copies"), 0) | {"done": True}


@pytest.mark.parametrize(
    ("words", "standing", "code", "said"),
    [
        ([], [BEGUN, BEGUN, DONE], 0, "can be switched off now"),
        ([], [BEGUN, *[GONE] * 30, BEGUN, DONE], 0, "can be switched off now"),  # as during an update
        ([], [BEGUN, *[GONE] * 99], 3, "stores 4 replicas"),
        (["--no-wait"], [BEGUN], 1, "off yet: other members must prove that they store the replicas"),
        (["--no-wait"], [BEGUN | {"not_before": None}], 1, "in the background: keep it running"),
        ([], [BEGUN, *[BEGUN | {"untaken": 4}] * 40], 1, "no node accepts 4 replicas, because"),
        ([], [BEGUN, *[BEGUN | {"untaken": 4}] * 40], 1, "1 chunk will exist only on"),
        ([], [BEGUN, *[BEGUN | {"untaken": 4, "last_copies": 0}] * 40], 1, "has another on record"),
        ([], [BEGUN, *[DONE | {"done": False, "waits": [DEAD_DISK]}] * 40], 1, "off: the disk is dead (see above)."),
        (["--no-wait"], [BEGUN | {"waits": [DEAD_DISK]}], 1, "off: the disk is dead: replace it."),
        (["--no-wait"], [BEGUN | {"waits": [RESIGNING, DEAD_DISK]}], 1, "off:\n  - it resigns.\n  - the disk is dead"),
        ([], [BEGUN, BEGUN | {"leaving": False}], 1, "This node stays"),
        (["--stay"], [DONE | {"leaving": False, "done": False}], 0, "offers storage again"),
    ],
)
def test_leave_reports_replicas_at_risk_and_when_shutdown_is_safe(
    words: list[str],
    standing: list[dict[str, Any] | NoDaemonError],
    code: int,
    said: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    answers, now = iter(standing), [0.0]

    def sleep(seconds: float) -> None:
        now[0] += seconds

    def ask(*_: object) -> dict[str, Any]:
        answer = next(answers)
        if isinstance(answer, NoDaemonError):
            raise answer
        return dict(answer)

    monkeypatch.setattr(leaving, "ask", ask)
    monkeypatch.setattr("node.home.data_directory.Home.check", lambda _: None)
    monkeypatch.setattr("time.sleep", sleep)
    monkeypatch.setattr("time.monotonic", lambda: now[0])
    assert main(["leave", *words]) == code
    output = capsys.readouterr().out
    assert said in output
    assert "--stay" in words or "the only replica of 1 chunk" in output
    assert " 0 chunks" not in output
    assert max(output.count("Do not switch"), output.count("replace it")) <= 1


def test_finished_leave_warns_of_the_lease(monkeypatch, capsys):
    terms = SimpleNamespace(genesis=SimpleNamespace(name="club"))
    monkeypatch.setattr("node.commands.operation.leave.set_leaving", lambda *_, **__: DONE)
    monkeypatch.setattr("node.commands.operation.leave.joined_network", lambda _: terms)
    monkeypatch.setattr("node.sessions.storage.own_lease.describe_lease", lambda _: "2 years")
    assert main(["leave"]) == 0
    assert "may remove your replicas 2 years after" in capsys.readouterr().out


EMPTY = DONE | {"done": False}
UNTAKEN = BEGUN | {"untaken": 4}
NO_VOTE = {"state": "only_voter", "nodes": [], "finality": {"node": "ab" * 32, "own_problem": {"message": "stuck"}}}


@pytest.mark.parametrize(
    ("progress", "conditions", "disk", "code", "needs_action", "remedy"),
    [
        (EMPTY, {}, None, "deleting", False, ""),
        (EMPTY, {}, "the replica disk is missing", "disk", True, "is missing"),
        (BEGUN, {}, "the replica disk is read-only", "disk", True, "is read-only"),
        (UNTAKEN, {"states": [HandoverState.TRANSFERRING]}, None, "transferring", False, ""),
        (BEGUN, {"states": [HandoverState.NOT_ACCEPTED]}, None, "confirming", False, ""),
        (UNTAKEN, {"states": [HandoverState.NOT_ACCEPTED]}, None, "not_accepted", True, "offer more space"),
        (UNTAKEN, {"states": [HandoverState.REBUILT]}, None, "owners_absent", True, "store owners"),
        (UNTAKEN | {"has_successors": False}, {}, None, "no_successor", True, "store.replicas_gb"),
        (BEGUN, {"silent_holders": [b"\xab" * 32]}, None, "holders_offline", True, "ask abab"),
        (BEGUN, {"is_connected": False}, None, "isolated", True, "doctor"),
    ],
)
def test_every_wait_is_named(progress, conditions, disk, code, needs_action, remedy):
    (wait,) = departure_waits(progress, None, HandoverConditions(**conditions), disk)
    assert (wait["code"], wait["needs_action"]) == (code, needs_action)
    assert remedy in wait["message"]
    assert wait["message"].endswith(disk or ""), "the disk's problem has the only remedy"


def test_absent_holder_is_named(tmp_path):
    names = PeerNames(tmp_path)
    names.set("ab" * 32, "Carol")
    (wait,) = departure_waits(BEGUN, None, HandoverConditions(silent_holders=[b"\xab" * 32]), None, names.title)
    assert "ask Carol (abababababab) to" in wait["message"]


def test_node_without_replicas_waits_only_for_its_vote():
    assert departure_waits(DONE, None, HandoverConditions(), "the replica disk is missing") == []
    waits = departure_waits(DONE, NO_VOTE, HandoverConditions(), None)
    assert waits == [{"code": "vote", "needs_action": True, "message": "stuck"}]
