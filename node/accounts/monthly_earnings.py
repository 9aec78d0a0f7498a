"""What this node's accounts earned, month by month, as its daemon tells it."""

from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any

from node.config import Home
from node.control.client import ask


def rewards_of(
    home: Home, tell: Callable[[str], None] = lambda _said: None, first: int = 0
) -> tuple[list[Mapping[str, Any]], Mapping[str, Any]]:
    """All rewards from a block on, the oldest first, and the last answer; `tell` hears which blocks were looked through."""
    found = list[Mapping[str, Any]]()
    page: Mapping[str, Any] = {"next": first}
    while page["next"] is not None:
        page = ask(home.path, "rewards", {"first": page["next"]})
        found += page["rewards"]
        tell(f"{page['next'] or page['height']} of {page['height']}")
    return found, page


def months(home: Home, rewards: Sequence[Mapping[str, Any]], now: int) -> list[dict[str, Any]]:
    """Each month with rewards, and the present one: what was earned, and held at its end."""
    named = sorted({month_of(one["time"]) for one in rewards} | {month_of(now)})
    ends = [min(_end_ms(month), now) for month in named]
    holdings = ask(home.path, "holdings", {"times": ends})["holdings"]
    return [
        _row(month, [one for one in rewards if month_of(one["time"]) == month], held, is_closed=end < now)
        for month, held, end in zip(named, holdings, ends, strict=True)
    ]


def _row(
    month: str, rewards: Sequence[Mapping[str, Any]], held: Mapping[str, Any], *, is_closed: bool
) -> dict[str, Any]:
    earned = sum(one["lucid"] for one in rewards)
    return {"month": month, "closed": is_closed, "slots": len(rewards), "earned_lucid": earned, **held}


def month_of(ms: int) -> str:
    """The month of a time, as 2026-12, UTC."""
    return f"{datetime.fromtimestamp(ms / 1000, UTC):%Y-%m}"


def _end_ms(month: str) -> int:
    """The first millisecond after a month, UTC."""
    begin = datetime.strptime(month, "%Y-%m").replace(tzinfo=UTC)
    return round((begin + timedelta(days=31)).replace(day=1).timestamp() * 1000)
