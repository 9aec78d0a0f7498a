"""The daemon's task that notes which node or pool has registered which account."""

from collections.abc import Collection
from pathlib import Path

import trio

from consensus.blocks.state import State
from consensus.ids import Address
from node.accounts.account_names import AccountOwners, read_owners, store_owners
from node.chain.follower import Chain
from node.files.failures import reporting_failure


async def watch_owners(chain: Chain, own: Collection[Address], folder: Path) -> None:
    """Keep the stored owners up to date with the chain's head, until cancelled."""
    await chain.loaded.wait()
    stored = await trio.to_thread.run_sync(read_owners, folder)
    seen = None
    while True:
        state = chain.participant.head()
        # Comparing every member after every block would slow down the replay of a large network's chain.
        progress = state.checkpoint.epoch, len(state.happened.registrations)
        if progress != seen:
            seen = progress
            owners = _with_registrations(stored, state, own)
            if owners != stored:
                with reporting_failure(folder.parent, "account-owners", "the members' accounts cannot be saved"):
                    await trio.to_thread.run_sync(store_owners, folder, owners)
                    stored = owners
        await chain.moved()


def _with_registrations(known: AccountOwners, state: State, own: Collection[Address]) -> AccountOwners:
    """Return the known owners together with those who are registered for this era or the next."""
    at, happened = state.checkpoint, state.happened
    registered = [(node, member.address) for node, member in at.registry.members.items()]
    registered += [(node, entry.address) for node, entry in (*at.joining.items(), *happened.registrations.items())]
    nodes = dict(known["nodes"])
    for node, account in registered:
        earlier = nodes.get(account.hex(), [])
        if any(account) and node.hex() not in earlier:  # a founder has no account until it registers
            nodes[account.hex()] = [*earlier, node.hex()]
    pools = {pool.address.hex(): name.hex() for name, pool in at.registry.pools.items()}
    own_accounts = sorted({*known["own"], *(account.hex() for account in own)})
    return {"own": own_accounts, "nodes": nodes, "pools": known["pools"] | pools}
