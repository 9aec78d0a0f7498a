"""What this node earned and was paid, and what the last MONTH paid to everybody."""

from typing import Any

from node.accounts.monthly_earnings import months, rewards_of
from node.config import Home
from node.control.client import ask
from node.exits import CommandError
from node.network_spec.membership import ledger_of


def earnings(home: Home) -> dict[str, Any]:
    """What `earnings` and `payroll show` say; blocking. Raises Unavailable in a network without a chain."""
    rewards, last = rewards_of(home)
    facts: dict[str, Any] = {"months": months(home, rewards, last["now"])[::-1], "begins": last["begins"]}
    facts["ledger"] = ledger_of(home)
    try:
        return facts | {
            "payouts": ask(home.path, "payouts")["payouts"][::-1],
            "payroll": ask(home.path, "payroll"),
            "unknown": "",
        }
    except CommandError as error:
        return facts | {"payouts": [], "payroll": None, "unknown": str(error)}
