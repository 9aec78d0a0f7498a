"""The earnings page: this node's rewards and payouts, and the latest payroll."""

from node.accounts.monthly_earnings import fetch_rewards, monthly_totals
from node.control.client import ask
from node.exits import CommandError
from node.home.data_directory import Home
from node.network_spec.membership import current_payouts, joined_network
from node.network_spec.payout_config import ledger_mode
from node.network_spec.stage_revisions import ledger_spans
from node.payouts.calls import PAYOUTS, PAYROLL


def earnings(home: Home) -> dict[str, object]:
    """Return the data of `earnings` and `payroll show`. Blocks; raises UnavailableError without a chain."""
    rewards, last = fetch_rewards(home)
    values: dict[str, object] = {"months": monthly_totals(home, rewards, last["now"])[::-1], "begins": last["begins"]}
    terms = joined_network(home)
    values["ledger"] = ledger_mode(current_payouts(terms))
    values["ledgers"] = ledger_spans(terms)
    try:
        return values | {
            "payouts": ask(home.path, PAYOUTS)["payouts"][::-1],
            "payroll": ask(home.path, PAYROLL),
            "unknown": "",
        }
    except CommandError as error:
        return values | {"payouts": [], "payroll": None, "unknown": str(error)}
