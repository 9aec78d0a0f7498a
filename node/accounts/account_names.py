"""Whom an account belongs to, and how it is shown to people.

A node's registration names the account that receives its rewards, on our chain and on TRON. The chain forgets a node
one era after it leaves, so the daemon notes every registration in HOME/payrolls/members. Reading that file needs
neither the daemon nor a passphrase.

A name is for display only: a registration does not prove that the node has the account's key.
"""

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, TypedDict

from consensus.ids import Address
from node.control.schema import json_as
from node.files.state_file import OnDamage, StateFile
from node.home.data_directory import Home
from node.home.peer_names import ID_DIGITS, PeerNames
from node.network_spec.membership import current_payouts, joined_network
from node.network_spec.payout_config import Payouts
from node.tron.addresses import format_address
from node.wallet.describe_transaction import USDT
from pipeline import durable

THIS_NODE: Final = "this node"
_FILE: Final = "members"
_NODES_SHOWN: Final = 3


class AccountOwners(TypedDict):
    """The accounts that this node has seen in registrations. Accounts and IDs are in hex."""

    own: list[str]
    """This node's current and former accounts."""
    nodes: dict[str, list[str]]
    """The nodes that have named each account."""
    pools: dict[str, str]
    """The pool that has named each account."""


def _parse(data: bytes) -> AccountOwners:
    owners = json_as(AccountOwners)(data)
    if any(len(bytes.fromhex(account)) != 20 for account in (*owners["own"], *owners["nodes"], *owners["pools"])):
        raise ValueError("not an account")
    return owners


ACCOUNT_OWNERS: Final = StateFile(
    f"payrolls/{_FILE}", _parse, OnDamage.REBUILD, "the accounts of former members are shown without their names"
)


def read_owners(folder: Path) -> AccountOwners:
    """Return the owners that are stored in the payrolls' directory."""
    return ACCOUNT_OWNERS.read(folder / _FILE) or {"own": [], "nodes": {}, "pools": {}}


def store_owners(folder: Path, owners: AccountOwners) -> None:
    """Replace the stored owners. Raises OSError."""
    folder.mkdir(mode=0o700, exist_ok=True)
    durable.replace(folder / _FILE, json.dumps(owners).encode())


def account_names(home: Home) -> dict[Address, str]:
    """Return the names of the members' accounts and of those in the network file. `home` need not exist."""
    payouts = current_payouts(joined_network(home) if home.path.exists() else None)
    members = member_names(home)
    if payouts is None:
        return members
    return {payouts.compliance: "the network file's compliance key"} | members | network_names(payouts)


def member_names(home: Home) -> dict[Address, str]:
    """Return the member behind each account: "this node", the name given with `lucid-node name`, or an ID prefix."""
    owners, names = read_owners(home.payrolls), PeerNames(home.names).all()
    members = {account: _name_nodes(nodes, names) for account, nodes in owners["nodes"].items()}
    members |= dict.fromkeys(owners["own"], THIS_NODE)
    members |= {
        account: f"pool {pool[:ID_DIGITS]}" for account, pool in owners["pools"].items() if account not in members
    }
    return {Address(bytes.fromhex(account)): name for account, name in members.items()}


def own_names(home: Home) -> dict[Address, str]:
    """Return the name that the owner has given to this node, by account, for files that other people read."""
    owners, names = read_owners(home.payrolls), PeerNames(home.names).all()
    return {
        Address(bytes.fromhex(account)): _name_nodes(nodes, names)
        for account in owners["own"]
        if names.keys() & (nodes := owners["nodes"].get(account, ()))
    }


def network_names(payouts: Payouts) -> dict[Address, str]:
    """Return the names of the accounts that move a network's money."""
    return dict.fromkeys(payouts.former_routers, "a former payout router") | {
        payouts.usdt: USDT,
        payouts.treasury: "the treasury",
        payouts.router: "the payout router",
        payouts.kyc_router: "the KYC payout router",
    }


def format_account(account: Address, names: Mapping[Address, str]) -> str:
    """Format an account as "Bob (T…)", or as its TRON address alone if it has no name."""
    name = names.get(account)
    return format_address(account) if name is None else f"{name} ({format_address(account)})"


def _name_nodes(nodes: Sequence[str], names: Mapping[str, str]) -> str:
    """Name the nodes that share an account, those with a name first."""
    titles = sorted({names[node] for node in nodes if node in names})
    titles += [f"node {node[:ID_DIGITS]}" for node in nodes if node not in names]
    others = len(titles) - _NODES_SHOWN
    return ", ".join(titles[:_NODES_SHOWN]) + (f" and {others} more" if others > 0 else "")
