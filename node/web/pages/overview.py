"""The overview page: the node's health, its problems, and the replication state of recent recordings."""

from collections.abc import Mapping
from typing import Any, Final

from node.alerts.findings import Finding
from node.alerts.rules import RULES
from node.alerts.state import load_health_state
from node.config import Home
from node.health.check_system import free_bytes
from node.health.doctor import machine_checks, run_checks, status_findings
from node.health.isolation import reaches_no_member
from node.health.status import status_of
from node.sessions.index.lookup_client import annotations_of
from node.sessions.listing import recorder_of
from node.web.accounts import Accounts

UNKNOWN: Final[Mapping[str, Any]] = {"account": None, "chain": None, "failures": {}, "leaving": False}
"""Defaults for the fields that only a running daemon reports."""


def overview(home: Home) -> dict[str, Any]:
    """Return the data of `status` and `doctor`. Blocks."""
    status = status_of(home)
    checks = machine_checks()
    if status["running"]:  # reuse the status: with many sessions each request takes seconds
        checks["daemon"] = lambda _home: status_findings(status, is_isolated=reaches_no_member(home, status))
    found = [(name, finding) for name, findings in run_checks(home, checks) for finding in findings]
    seen = {finding.code for _, finding in found}
    firing = load_health_state(home).firing
    lasting = [rule for rule in RULES if rule.alert in firing and not seen & {*rule.codes}]
    found += [("daemon", Finding(rule.codes[0], firing[rule.alert].says)) for rule in lasting]
    newest = [{**row, "recorder": recorder_of(home.journals, row["session"])} for row in status.get("newest") or ()]
    annotations = annotations_of(home.path, [row["session"] for row in status["newest"]]) if status["running"] else {}
    return {
        "facts": {**UNKNOWN, **status, "newest": newest},
        "free_gb": max(1, min(50, free_bytes(home) // 5_000_000_000)),
        "has_accounts": bool(Accounts(home.web).all()),
        "findings": sorted(found, key=lambda item: not item[1].stops),
        "labels": {session: entry["label"] for session, entry in annotations.items()},
    }
