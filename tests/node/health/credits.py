"""Samples of the daemon call `explain`."""

from typing import Any

SETTLED = 100
OWN = {
    "stored_bytes": 100 * 10**6,
    "replica_room": 10**9,
    "is_disk_paused": False,
    "is_traffic_used_up": False,
    "is_leaving": False,
    "is_current": True,
}
CONDITIONS = {
    "rules": 3,
    "settled_hour": SETTLED,
    "was_registered": True,
    "has_witnesses": True,
    "is_excluded": False,
    "offers_space": True,
}


def epochs(count: int, work: int = 100, witnessed: int = 100, last: int = SETTLED) -> list[dict[str, int]]:
    row = {"work": work, "floors": int(not work), "hours": 1, "uptime": 1000, "witnessed": witnessed}
    return [row | {"hour": epoch} for epoch in range(last - count + 1, last + 1)]


BREAKDOWN = {
    "registered": True,
    "since_hour": 0,
    "voter": True,
    "votes_per_mille": 1000,
    "usual_mb": 100,
    "hours": epochs(24),
    "not_settled": [],
    "live_ppm": 1_000_000,
    "expelled_hour": None,
}
LAPTOP = {"hours": [*epochs(9, 0, last=SETTLED - 24), *epochs(9, 0)], "usual_mb": 0, "votes_per_mille": 375}
PENDING = [{"hour": SETTLED + 1, "storage": 100, "relay": 0, "uptime": 1000}]


def breakdown(**changes: Any) -> Any:
    def changed(values: dict[str, Any]) -> dict[str, Any]:
        return {name: changes.get(name, value) for name, value in values.items()}

    return changed(BREAKDOWN) | {"conditions": changed(CONDITIONS) | {"own": changed(OWN)}}
