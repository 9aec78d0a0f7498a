"""Earnings of the node's accounts by calendar month, queried from the daemon."""

from collections.abc import Callable, Sequence
from datetime import UTC, datetime, timedelta

from node.accounts import calls
from node.control.client import ask
from node.home.data_directory import Home


class MonthTotals(calls.HoldingRow):
    """The earnings of one calendar month, and the holdings at its end."""

    month: str
    closed: bool
    slots: int
    earned_lucid: int
    not_final_lucid: int
    """The part of `earned_lucid` that a change of branch can still undo."""


def fetch_rewards(
    home: Home, progress: Callable[[str], None] = lambda _text: None, first: int = 0
) -> tuple[list[calls.MintedReward], calls.RewardPage]:
    """Return all rewards from block `first` on, oldest first, and the daemon's last response.

    `progress` is called with the progress after each page.
    """
    rewards = list[calls.MintedReward]()
    while True:
        page = ask(home.path, calls.REWARDS, calls.RewardsArguments(first=first))
        rewards += page["rewards"]
        progress(f"{page['next'] or page['height']} of {page['height']}")
        if page["next"] is None:
            return rewards, page
        first = page["next"]


def final_block(page: calls.RewardPage) -> int:
    """Return the last block whose rewards cannot be undone. A daemon of 0.7.0 does not say, so none is marked."""
    return page.get("final_block", page["height"])


def monthly_totals(
    home: Home, rewards: Sequence[calls.MintedReward], page: calls.RewardPage, until: int | None = None
) -> list[MonthTotals]:
    """Return the earnings and closing balance of each month with rewards, and of the last one before `until`."""
    now = page["now"]
    last = now if until is None else min(now, until - 1)
    named = sorted({month_of(reward["time"]) for reward in rewards} | {month_of(last)})
    ends = [min(_end_ms(month), now, until or now) for month in named]
    holdings = ask(home.path, calls.HOLDINGS, calls.HoldingsArguments(times=ends))["holdings"]
    return [
        _row(month, [reward for reward in rewards if month_of(reward["time"]) == month], held, page)
        for month, held in zip(named, holdings, strict=True)
    ]


def _row(
    month: str, rewards: Sequence[calls.MintedReward], held: calls.HoldingRow, page: calls.RewardPage
) -> MonthTotals:
    return {
        "month": month,
        "closed": _end_ms(month) < page["now"],
        "slots": len(rewards),
        "earned_lucid": sum(reward["lucid"] for reward in rewards),
        "not_final_lucid": sum(reward["lucid"] for reward in rewards if reward["block"] > final_block(page)),
        **held,
    }


def month_of(ms: int) -> str:
    """Return the UTC month of a timestamp, such as 2026-12."""
    return f"{datetime.fromtimestamp(ms / 1000, UTC):%Y-%m}"


def _end_ms(month: str) -> int:
    """Return the first millisecond after a UTC month."""
    begin = datetime.strptime(month, "%Y-%m").replace(tzinfo=UTC)
    return round((begin + timedelta(days=31)).replace(day=1).timestamp() * 1000)
