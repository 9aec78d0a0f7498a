"""What commands, pages and the to-do list say about the treasury's signers."""

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from consensus.ids import Address
from node.accounts.account_names import format_account
from node.home.data_directory import Home
from node.payouts.calls import TreasurySigners
from node.payouts.multisig.removed_keys import describe_removals, propose_command, removed_among
from node.payouts.multisig.treasury_view import read_view
from node.payouts.multisig.view_calls import KeyRemoval
from node.tron.addresses import format_address, parse


class SignerRow(NamedTuple):
    """A key that is on TRON or elected."""

    address: str
    who: str
    is_present: bool
    state: str


class VoteLag(NamedTuple):
    """Why the vote is behind TRON, and the command that ends it, unless this node cannot tell which is behind."""

    message: str
    command: str | None


def vote_lag(
    present: Sequence[Address], elected: Sequence[Address], removals: Sequence[KeyRemoval], names: Mapping[Address, str]
) -> VoteLag | None:
    """Return the advice for the time in which a removed key is still elected, or None."""
    if not (removed := removed_among([key for key in elected if key not in present], removals)):
        return None
    message = describe_removals(removed, names)
    if any(removal["source"] == "doubt" for removal in removed.values()):
        return VoteLag(f"{message}. This node lacks the blocks of earlier votes: ask the signers which is newer", None)
    new = " and ".join(format_account(key, names) for key in present if key not in elected) or "nobody"
    advice = "Confirm that with the signers, then have the present ones elected, unless a member has proposed them"
    return VoteLag(f"{message}; {new} signs instead. {advice}", propose_command(present))


def _accounts(signers: TreasurySigners) -> tuple[list[Address], list[Address]]:
    present, voted = ([Address(bytes.fromhex(key)) for key in keys] for keys in (signers["present"], signers["voted"]))
    return present, voted


def lag_of(signers: TreasurySigners, names: Mapping[Address, str]) -> VoteLag | None:
    """Return `vote_lag` for the result of the daemon call."""
    return vote_lag(*_accounts(signers), signers.get("removed", []), names)


def signer_rows(signers: TreasurySigners, names: Mapping[Address, str]) -> list[SignerRow]:
    """Return the state of each key that is on TRON or elected."""
    present, voted = _accounts(signers)
    removed = removed_among([key for key in voted if key not in present], signers.get("removed", []))

    def state(key: Address) -> str:
        if key in removed:
            return "is still elected, but was taken off the treasury"
        if key not in present:
            return "was voted in, and cannot sign yet"
        if key in voted:
            return "signs for the treasury"
        return f"signs for the treasury, and {'is not elected yet' if removed else 'was voted out'}"

    keys = dict.fromkeys([*present, *voted])
    return [SignerRow(format_address(key), format_account(key, names), key in present, state(key)) for key in keys]


def advise(signers: TreasurySigners, names: Mapping[Address, str]) -> str:
    """Say what to do about the signers, or nothing if they are the elected ones."""
    if (lag := lag_of(signers, names)) is not None:
        return f"{lag.message}: `{lag.command}`" if lag.command else lag.message
    if {*signers["present"]} == {*signers["voted"]}:
        return ""
    return "the vote is not carried out yet: a current signer runs `lucid-node wallet signers --out FILE`"


def stored_signers(home: Home) -> tuple[list[Address], list[KeyRemoval]]:
    """Return the signers on TRON and the removals, as this node last saw them. Blocks."""
    view = read_view(home)
    if view is None or view["tron"] is None:
        return [], []
    return [*map(parse, view["tron"]["signers"])], view["tron"].get("removed", [])


def stored_removals(home: Home, keys: Collection[Address], names: Mapping[Address, str]) -> str:
    """Say which of some keys were removed, as far as this node has seen; empty if none was. Blocks."""
    present, removals = stored_signers(home)
    return describe_removals(removed_among([key for key in keys if key not in present], removals), names)
