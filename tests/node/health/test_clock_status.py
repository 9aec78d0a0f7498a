"""`status` and `doctor` blame the machine whose clock is wrong, and no other."""

from typing import Any

import pytest

from node.health.clock_status import describe_clock
from node.health.doctor import status_findings

HOUR = 3_600_000
A, B = "aa" * 32, "bb" * 32


@pytest.mark.parametrize(
    ("verdict", "offset", "samples", "dissenters", "on_time", "text", "is_blamed"),
    [
        ("agreed", -12, 1, {}, True, "+12 ms from 1 other member", False),
        ("agreed", 0, 2, {A: -HOUR}, True, "this clock is right, but node aaaaaaaa is 60 minutes behind", False),
        ("outvoted", HOUR, 2, {A: HOUR, B: HOUR}, False, "this machine's clock is 60 minutes behind, according", True),
        ("tied", -HOUR, 1, {A: -HOUR}, True, "no majority: node aaaaaaaa is 60 minutes behind", False),
        ("tied", -HOUR, 1, {A: -HOUR}, False, "neither proposes nor votes meanwhile", True),
        ("alone", None, 0, {}, False, "no other member has answered", False),
    ],
)
def test_blame(
    verdict: str, offset: int, samples: int, dissenters: dict[str, int], on_time: bool, text: str, is_blamed: bool
) -> None:
    chain: Any = {"clock_verdict": verdict, "clock_offset_ms": offset, "clock_samples": samples, "on_time": on_time}
    chain["clock_dissenters"] = dissenters
    status: Any = {"chain": chain}
    assert text in describe_clock(chain)
    assert [finding.code for finding in status_findings(status)] == (["clock.off"] if is_blamed else [])
