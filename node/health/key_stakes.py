"""What depends on this node's keys: balances, amounts due and roles, each with its remedy.

Every step that gives up a key, or the node that uses it, shows this first.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import Final, TypedDict

from consensus.rewards.revenue import PAYABLE_MIN
from node.control.client import ask
from node.exits import CommandError
from node.health.calls import STATUS
from node.home.data_directory import Home
from node.network_spec.membership import current_payouts, joined_network
from node.payouts.multisig.treasury_view import read_view
from node.payouts.multisig.view_calls import TREASURY_VIEW, OwnHoldings, TreasuryView
from node.text.amounts import format_amount, format_coins
from node.text.console import format_time
from node.wallet.passphrases import public_node_id

_EXPORT: Final = "lucid-node keys export --out FILE"


class KeyStake(TypedDict):
    """One thing that depends on a key of this node."""

    subject: str
    """Its kind, followed by any account.

    The kinds are `usdt`, `trx`, `due`, `carried`, `lucid`, `signer`, `compliance`, `pauser`, `founder` and `unknown`.
    """
    message: str
    command: str | None
    """The remedy."""
    is_at_risk: bool
    """Whether money or a role on TRON is lost with the key, although the remedy could pass it on."""


def key_stakes(home: Home, *, with_identity: bool = True) -> list[KeyStake]:
    """Return what depends on the node's accounts and, `with_identity`, on its identity key. Blocks."""
    try:
        terms = joined_network(home)
    except CommandError as error:
        return [_unknown(str(error))]
    if terms is None:
        return []
    stakes = []
    if has_payouts := current_payouts(terms) is not None:
        try:
            view: TreasuryView | None = ask(home.path, TREASURY_VIEW)
        except CommandError as error:
            if (view := read_view(home)) is None:
                stakes.append(_unknown(str(error)))
            else:
                view["problem"] = str(error)
        stakes += () if view is None else view_stakes(view)
    with suppress(CommandError):  # a stopped node's balance is unknown, which matters only with payouts
        if (account := ask(home.path, STATUS).get("account")) and int(account["lucid"]):
            share = ", which share in every later payout" if has_payouts else ""
            message = f"this node's account holds {format_coins(account['lucid'], 2)} LUCID{share}"
            stakes.append(_stake("lucid", message, _EXPORT, is_at_risk=False))
    if with_identity and has_payouts and public_node_id(home) == terms.genesis.author:
        message = "this node is the network's author, and nobody else can change the payouts"
        stakes.append(_stake("founder", message, _EXPORT, is_at_risk=False))
    return stakes


def describe_stakes(stakes: list[KeyStake]) -> list[str]:
    """Return one sentence for each stake, with its remedy."""
    texts = [stake["message"] + (f": run `{stake['command']}`" if stake["command"] else "") for stake in stakes]
    return [f"{text[0].upper()}{text[1:]}." for text in texts]


def view_stakes(view: TreasuryView) -> Iterator[KeyStake]:
    """Yield the stakes that a view of the treasury shows."""
    own, tron = {*view["accounts"]}, view["tron"]
    if view["problem"] is not None:
        yield _unknown(view["problem"], None if tron is None else tron["checked"])
    for account in sorted(own & {*view["elected"]}):
        message = (
            f"{account} is a signer of the treasury, which is locked permanently once two signers' keys are lost; "
            "have the members elect a successor"
        )
        yield _stake(f"signer {account}", message, "lucid-node governance propose signers ACCOUNT ACCOUNT ACCOUNT")
    for account in sorted(own & {*(tron["signers"] if tron else ())} - {*view["elected"]}):
        message = f"{account} was voted out, but is a signer of the treasury until two signers change that on TRON"
        yield _stake(f"signer {account}", message, "lucid-node wallet signers --out FILE")
    if view["compliance"] in own:
        message = (
            f"{view['compliance']} is the compliance key, without which no node operator is paid; name a successor"
        )
        yield _stake("compliance", message, "lucid-node treasury propose --compliance ACCOUNT")
    if tron is None:
        return
    if tron["pauser"] in own:
        message = f"{tron['pauser']} is the only key that can pause or resume the payouts; name a successor"
        yield _stake("pauser", message, "lucid-node treasury propose --pauser ACCOUNT")
    for holdings in tron["own"]:
        yield from _money(holdings, is_current=holdings["account"] == view["accounts"][0])


def _money(holdings: OwnHoldings, *, is_current: bool) -> Iterator[KeyStake]:
    account = holdings["account"]
    options = "--to ADDRESS" if is_current else f"--from {account} --to ADDRESS"
    if usdt := holdings["usdt"]:
        yield _stake(
            f"usdt {account}", f"{account} holds {format_amount(usdt)} USDT", f"lucid-node withdraw all {options}"
        )
    if sun := holdings["sun"]:
        message = f"{account} holds {format_amount(sun)} TRX; withdraw them last, and unstake any that are staked"
        yield _stake(f"trx {account}", message, f"lucid-node withdraw all trx {options}")
    if holdings["due"] is None:
        yield _stake(f"due {account}", f"the amounts due to {account} could not be calculated", "lucid-node earnings")
    elif holdings["due"]:
        yield from _amounts_due(holdings["due"], holdings, is_current=is_current)


def _amounts_due(due: int, holdings: OwnHoldings, *, is_current: bool) -> Iterator[KeyStake]:
    account, to, carried, minimum = holdings["account"], holdings["to"], holdings["carried"], holdings["minimum"]
    owed = f"{format_amount(due)} USDT are due to {account}"
    if to is None:
        remedy = "lucid-node payout set-address ADDRESS" if is_current else _EXPORT
        yield _stake(f"due {account}", f"{owed}, and payments go to that account", remedy)
    else:
        yield _stake(
            f"due {account}", f"{owed}, and payments go to {to} even without this node", None, is_at_risk=False
        )
    if not 0 < carried < minimum:
        return
    message = f"{format_amount(carried)} USDT of that are not paid until they have grown to {format_amount(minimum)}"
    share = max(1, -(-holdings["reference_fee"] * 100 // carried))
    if is_current and carried >= PAYABLE_MIN and share <= 100:
        message += f", unless you accept that the fee takes up to {share} % of them"
        yield _stake(f"carried {account}", message, f"lucid-node payout set-fee-share {share}")
    else:
        yield _stake(f"carried {account}", message, None, is_at_risk=False)


def _unknown(problem: str, checked: int | None = None) -> KeyStake:
    known = (
        "this node's balances and roles there are unknown"
        if checked is None
        else f"its last answer is of {format_time(checked)}"
    )
    return _stake("unknown", f"TRON could not be asked ({problem}), and {known}; keep the key", _EXPORT)


def _stake(subject: str, message: str, command: str | None, *, is_at_risk: bool = True) -> KeyStake:
    return {"subject": subject, "message": message, "command": command, "is_at_risk": is_at_risk}
