"""The output of `leave` while replicas are transferred to other nodes, and when no node accepts them."""

from pathlib import Path
from typing import Any

import pytest

from node.cli import main
from node.control.client import NoDaemonError
from node.joining import leaving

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
GONE = NoDaemonError(Path("home"))
DONE = BEGUN | dict.fromkeys(("replicas", "replica_bytes", "last_copies", "scarce_copies"), 0) | {"done": True}


@pytest.mark.parametrize(
    ("words", "standing", "code", "said"),
    [
        ([], [BEGUN, BEGUN, DONE], 0, "can be switched off now"),
        ([], [BEGUN, *[GONE] * 30, BEGUN, DONE], 0, "can be switched off now"),  # as during an update
        ([], [BEGUN, *[GONE] * 99], 3, "stores 4 replicas"),
        (["--no-wait"], [BEGUN], 1, "not before 2027-01-15 08:00:00 UTC"),
        (["--no-wait"], [BEGUN | {"not_before": None}], 1, "in the background: keep it running"),
        ([], [BEGUN, *[BEGUN | {"untaken": 4}] * 40], 1, "No node accepts the remaining 4 replicas"),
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
        return answer

    monkeypatch.setattr(leaving, "ask", ask)
    monkeypatch.setattr("node.home.data_directory.Home.check", lambda _: None)
    monkeypatch.setattr("time.sleep", sleep)
    monkeypatch.setattr("time.monotonic", lambda: now[0])
    assert main(["leave", *words]) == code
    output = capsys.readouterr().out
    assert said in output
    assert "--stay" in words or "the only replica of 1 chunk" in output
