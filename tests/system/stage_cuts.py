"""Power cuts of the commands that need a vote, a waiting period or another stage of the payouts first."""

from dataclasses import replace
from pathlib import Path

import trio

from node.home.data_directory import Home
from node.network_spec.membership import load
from node.network_spec.network_file import PayingTerms, seal_terms, write_file
from node.testbed.payout_demo import TRX
from node.tron.addresses import format_address
from node.tron.transactions import TrxTransfer
from node.wallet.vault import open_vault, seal_vault
from tests.node.payouts.payer import SIGNERS, paying
from tests.system.cut_commands import AFTER_DELAYS, AFTER_VOTE, GO_LIVE, STAGES, VOTE
from tests.system.homes import Homes, poll_until, typed
from tests.system.network_cuts import cut_scenario, run_beside_daemons

TIMING = ("slot_s=1", "hour_slots=3", "era_hours=3", "month_hours=300", "rank_ms=100", "vote_ms=650")
LONGEST_DELAY_MS = 15 * 86_400_000


async def _found_network(machine, nodes, *chains):
    """Create a network that pays on the first TRON chain. Return its homes and its author, who has TRX on each."""
    homes, file = Homes(machine.data), machine.user / "paying"
    await trio.to_thread.run_sync(homes.make, range(nodes), *TIMING)
    author = open_vault(Home(homes.path(0)).vault.read_bytes(), None)
    for chain in chains:
        await chain.faucet.execute(TrxTransfer(chain.faucet.address, author.address, 2_000 * TRX))
    _, plain = load(homes.folder / "file")
    terms = PayingTerms(plain.genesis, 2, plain.issued, plain.bootstrap, chains[0].payouts, storage=plain.storage)
    file.write_text(write_file(seal_terms(terms, author.identity), []))
    for home in map(homes.path, range(nodes)):
        await typed(home, "network", "update", str(file))
        Home(home).write_settings({"tron_nodes": chains[0].box.url})
    return homes, format_address(author.address)


async def _change_stages(machine):
    async with paying(Path("/run/old"), router_version=1) as old, paying(Path("/run/new")) as new:
        homes, author = await _found_network(machine, 1, old, new)
        known = {"account": author, "usdt": format_address(new.payouts.usdt)}
        for chain, script in ((old, STAGES), (new, GO_LIVE)):
            Home(homes.path(0)).write_settings({"tron_nodes": chain.box.url})
            async with homes.daemon(0):
                await homes.until(0, bool)
                await run_beside_daemons(machine, script, known)


def cut_stages(directory):
    return cut_scenario(directory, _change_stages)


async def _decide(machine):
    async with paying(Path("/run/tron")) as chain:
        homes, author = await _found_network(machine, 3, chain)
        founder, first, second = map(homes.path, range(3))
        for home, key in ((Home(first), SIGNERS[0]), (Home(second), SIGNERS[1])):
            secrets = replace(open_vault(home.vault.read_bytes(), None), account_key=key)
            home.vault.write_bytes(seal_vault(secrets, None))
        known = {"router": format_address(chain.payouts.router)}
        async with homes.daemon(0), homes.daemon(1), homes.daemon(2):
            await homes.met(range(3))
            await poll_until(founder, lambda overview: overview["may_vote"], "governance")
            signers = (author, *map(format_address, chain.payouts.signers[:2]))
            known |= await typed(founder, "governance", "propose", "signers", *signers, "--why", "a key was lost")
            await run_beside_daemons(machine, VOTE, known)

            await chain.faucet.pay(chain.payouts.usdt, chain.payouts.router, 1)
            for action in ("stake", "unstake"):
                await typed(founder, "wallet", action, "10", "--yes")
            await typed(founder, "treasury", "propose", "--max-daily", "5", "--out", "/run/order")
            for signer in (first, second):
                await typed(signer, "treasury", "sign", "/run/order", "--yes")
            await typed(first, "treasury", "send", "/run/order")
            await chain.box.warp(LONGEST_DELAY_MS)
            await chain.box.mine(4)
            await run_beside_daemons(machine, AFTER_DELAYS, known)

            await poll_until(founder, lambda overview: overview["proposals"][0]["state"] == "ready", "governance")
            await run_beside_daemons(machine, AFTER_VOTE, known)
    assert (machine.user / "signers.json").exists()


def cut_decisions(directory):
    return cut_scenario(directory, _decide)
