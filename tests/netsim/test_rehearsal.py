"""Real hosts under virtual time: determinism, recovery from crashes, stalls and partitions, and bug detection."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import pytest
import trio

from netsim.__main__ import main
from netsim.rehearsal import NODES, Rehearsal, RehearsalResult, rehearse
from node.net.host import Host
from node.overlay.feeds.reconcile import Reconciler
from tests.netsim.command_lines import ROOT

pytestmark = pytest.mark.component


def test_rehearsal_is_determined_by_seed() -> None:
    first, again, other = (rehearse(seed, 6, 12) for seed in (3, 3, 4))
    assert first == again
    assert first.digest != other.digest
    assert {"crash", "restart"} <= {*first.troubles} | {*other.troubles}


def test_rehearsal_is_independent_of_process_and_hash_seed() -> None:
    words = [sys.executable, "-m", "netsim", "rehearse", "--nodes", "6", "--minutes", "10", "--json"]
    results = [
        json.loads(
            subprocess.run(
                words, env={**os.environ, "PYTHONHASHSEED": seed}, cwd=ROOT, capture_output=True, check=True
            ).stdout
        )
        for seed in ("1", "2")
    ]
    assert results[0] == results[1]
    assert results[0]["rehearsals"][0]["digest"] == rehearse(1, 6, 10).digest


@pytest.mark.parametrize("seed", range(6))
def test_hosts_converge_after_faults(seed: int) -> None:
    told = rehearse(seed, 5 + 3 * seed, 25)
    assert told.complaints == ()
    assert told.written > 20
    assert told.found > told.look_ups / 2
    assert sum(told.troubles.values()) > 10


def test_missing_directory_reconciliation_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Reconciler, "_open", lambda *_: [])
    assert any("different directories" in one for told in _rehearse_seeds(4) for one in told.complaints)


def test_slow_shutdown_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    async def save(_host: Any) -> None:
        with trio.CancelScope(shield=True):
            await trio.sleep(9)

    monkeypatch.setattr(Host, "_save", save)
    assert any("to stop" in one for told in _rehearse_seeds(1) for one in told.complaints)


def test_rehearsal_without_faults_does_not_pass(monkeypatch: pytest.MonkeyPatch) -> None:
    async def spare(*_: object) -> None:
        await trio.lowlevel.checkpoint()

    monkeypatch.setattr(Rehearsal, "_trouble", spare)
    assert any("INCONCLUSIVE" in complaint for complaint in rehearse(1, 5, 6).complaints)


def _rehearse_seeds(count: int) -> Iterator[RehearsalResult]:
    return (rehearse(seed, 6, 12) for seed in range(count))


def test_ctrl_c_inside_exception_groups_is_reported_as_interrupt(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    async def run(_rehearsal: Rehearsal) -> None:
        raise BaseExceptionGroup("tasks", [BaseExceptionGroup("of tasks", [KeyboardInterrupt()])])

    monkeypatch.setattr(Rehearsal, "run", run)
    assert main(["rehearse"]) == 3
    assert capsys.readouterr().err.startswith("lucid-netsim: interrupted")


def test_trio_scheduler_state_is_restored() -> None:
    running: Any = trio._core._run
    before = running._ALLOW_DETERMINISTIC_SCHEDULING, running._r.getstate()
    rehearse(1, 5, 6)
    assert (running._ALLOW_DETERMINISTIC_SCHEDULING, running._r.getstate()) == before


def test_rehearse_runs_several_seeds_and_rejects_invalid_options(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["rehearse", "--nodes", "5", "--minutes", "10", "--seeds", "2"]) == 0
    said = capsys.readouterr().out
    assert said.count("every invariant held") == 2
    for words in (["--nodes", str(NODES[1] + 1)], ["--nodes", "4"], ["--minutes", "5"]):
        assert main(["rehearse", *words]) == 2
