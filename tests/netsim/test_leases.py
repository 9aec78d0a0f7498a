"""The lease simulation passes with a lease, and fails without one or with a wrong one."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from netsim.__main__ import main
from node.overlay.replicas.leases import LeaseRecord

Simulate = Callable[..., dict[str, Any]]
SMALL = ("copies=3", "owners_leaving=40", "disk_chunks=6", "lease_d=40")
SHORT = ("--nodes", "4", "--minutes", str(500 * 24 * 60))


@pytest.fixture
def simulate(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> Simulate:
    def run(*options: str, size: tuple[str, ...] = SHORT) -> dict[str, Any]:
        out = tmp_path / "-".join(("run", *options))
        main(["run", "leases", *size, *(f"--option={option}" for option in options), "--json", "--out", str(out)])
        return json.loads(capsys.readouterr().out.splitlines()[-1])

    return run


def test_lease_makes_space_for_active_owners(simulate: Simulate) -> None:
    result = simulate(*SMALL)
    assert (result["verdict"], result["copied_again"]) == ("held", 0), result["broken"]
    assert simulate(*SMALL[:-1], "lease_d=0")["broken"]["check"] == "RecordingsPlaced"


def test_halt_after_the_end_of_the_run_is_inconclusive(simulate: Simulate) -> None:
    result = simulate(*SMALL, "halt_d=60", size=("--nodes", "4", "--minutes", str(360 * 24 * 60)))
    assert result["verdict"] == "inconclusive"
    assert "halted chain" in result["broken"]["sentence"]


def test_early_removal_is_detected(simulate: Simulate, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(LeaseRecord, "has_run_out", lambda record, _terms: record.age > 0)
    assert simulate(*SMALL[:-1], "lease_d=730")["broken"]["check"] == "LeasesHonoured"


@pytest.mark.long
def test_five_years(simulate: Simulate) -> None:
    assert simulate(size=())["verdict"] == "held"
    assert simulate("lease_d=0", size=())["broken"]["check"] == "RecordingsPlaced"
