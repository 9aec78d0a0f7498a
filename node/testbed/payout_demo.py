"""`./lucid payday`: pays volunteers with test money on this machine, using the same commands as users.

Five nodes run a chain and earn LUCID. A customer pays into the network's treasury on a TRON sandbox. When the payout
period has closed, which takes about a minute here, each node calculates the same payroll, two of three signers sign it,
and every volunteer receives USDT.

The sandbox's chain is as high as mainnet's. Each node reaches it only through two unlike TRON nodes: a java-tron lite
node on its three ports, and a public provider that requires an API key and bans a client that is too fast.
"""

import argparse
import json
import secrets
import shlex
import shutil
import time
from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager
from functools import partial
from pathlib import Path
from typing import Any, Final

import trio

from consensus.ids import Address
from consensus.rewards.revenue import USDT
from node.accounts.calls import REWARDS, RewardsArguments
from node.control.client import ask
from node.exits import DONE, NO, CheckFailedError, CommandError, UnavailableError
from node.health.calls import STATUS
from node.network_spec.membership import joined_network
from node.network_spec.network_file import Carrier, Timing, payouts_of
from node.payouts.calls import PAYOUTS, PAYROLL, PayrollArguments
from node.runtime import entrypoint as program
from node.runtime.nursery import run_concurrently
from node.testbed.cli_runner import ask_in_thread, run_command
from node.testbed.demo import RUN
from node.testbed.devnet import POLL_S, Devnet, create_nodes, devnet, run_daemon
from node.testbed.faucet import Faucet, open_faucet
from node.testbed.sandbox.blocks import MAINNET_HEIGHT
from node.testbed.sandbox.process import RunningFront, RunningSandbox, sandbox
from node.text.console import Console, Progress, clock
from node.tron.addresses import format_address
from node.tron.transactions import (
    TrxTransfer,
)
from node.wallet.vault import open_vault
from pipeline import durable
from pipeline.clock import wall_ms
from pipeline.programs import enter
from pipeline.session import cause

NODES: Final = 5
TIMING: Final = Timing(slot_s=3, hour_slots=3, era_hours=3, month_hours=3, rank_ms=300, vote_ms=1_900, window_days=30)
"""Chain timing with a payout period and an era of 27 seconds each. A node proposes blocks one era after registering."""
LEAD_S: Final = 20
"""The delay before the first slot, during which the founder sets up the treasury."""
BLOCK_MS = 500
LAG = 2
"""The number of sandbox blocks until a block is final. TRON needs 19, at one block every three seconds."""
TRX: Final = 1_000_000
INCOME: Final = 5_000 * USDT
PRICE: Final = "0.30"
PROVIDER_RATE: Final = 15
"""The requests per second that the provider allows each API key. The nodes are not told, and learn it from a ban."""
PROVIDER_BAN_MS: Final = 5_000
KEY_FILE: Final = "provider.key"
TIMEOUT_S: Final = 300.0


def _faucet(box: RunningSandbox) -> AbstractAsyncContextManager[Faucet]:
    return open_faucet(box.url, box.faucet)


class Payday:
    """The steps of the demonstration, on one devnet and its TRON sandbox."""

    def __init__(self, root: Path, box: RunningSandbox, faucet: Faucet, console: Console) -> None:
        self._root = root
        self._box = box
        self._faucet = faucet
        self._console = console
        self._homes = [
            home for home, _ in create_nodes(root, NODES, Carrier.LOOPBACK, TIMING, founders=NODES, lead_s=LEAD_S)
        ]
        self.accounts = [open_vault(home.vault.read_bytes(), None).address for home in self._homes]
        self._fronts = dict[str, list[RunningFront]]()

    async def _run_command(self, at: int, *words: str) -> dict[str, Any]:
        self._console.say(f"  node {at}$ lucid-node {shlex.join(words)}")
        return await trio.to_thread.run_sync(run_command, self._homes[at].path, words)

    async def set_up(self) -> tuple[Address, Address]:
        """Set up payouts as the founder and update every node's network file; return the token and the treasury."""
        usdt = await self._faucet.usdt()
        file = self._root / "payouts.network"
        await self._faucet.execute(TrxTransfer(self._faucet.address, self.accounts[0], 2_000 * TRX))
        await self._configure_tron()
        file.unlink(missing_ok=True)
        signers = map(format_address, self.accounts[:3])
        async with run_daemon(self._homes[0]):
            await self._retry_call(partial(ask, self._homes[0].path, STATUS))
            words = ["payout", "setup", "--usdt", format_address(usdt), "--signer", *signers]
            await self._run_command(0, *words, "--compliance", format_address(self.accounts[4]), "--out", str(file))
        for at in range(NODES):
            await self._run_command(at, "network", "update", str(file))
        durable.replace(self._root / "devnet.network", file.read_bytes())
        terms = joined_network(self._homes[0])
        payouts = None if terms is None else payouts_of(terms)
        assert payouts is not None, "the founder's node has just set up payouts"
        await self._faucet.execute(TrxTransfer(self._faucet.address, payouts.treasury, 1_000 * TRX))
        return usdt, payouts.treasury

    async def _configure_tron(self) -> None:
        """Give every node the same lite node, and its own account at the provider."""
        lite = await self._box.front("lite")
        self._fronts["the lite node"] = [lite]
        self._fronts["the provider"] = []
        for home in self._homes:
            key = secrets.token_hex(16)
            provider = await self._box.front("provider", api_key=key, rate=PROVIDER_RATE, ban_ms=PROVIDER_BAN_MS)
            self._fronts["the provider"].append(provider)
            durable.replace(home.path / KEY_FILE, key.encode(), 0o600)
            nodes = (
                f"{lite.url},solidity={lite.solidity_url},jsonrpc={lite.jsonrpc_url} {provider.url},key-file={KEY_FILE}"
            )
            home.write_settings({"tron_nodes": nodes})

    async def report_load(self) -> None:
        """Print how many requests each TRON node has received."""
        for name, fronts in self._fronts.items():
            counts = [await front.counts() for front in fronts]
            requests, bans = sum(count["requests"] for count in counts), sum(count["bans"] for count in counts)
            if not requests:
                raise CheckFailedError(f"no node has asked {name}: check tron.nodes in {self._homes[0].settings}")
            self._console.say(f"The nodes sent {requests:,} requests to {name}; bans: {bans}.")

    async def _retry_call(self, call: Callable[[], object], progress: Progress | None = None) -> None:
        """Retry a daemon call until it succeeds."""
        until = trio.current_time() + TIMEOUT_S
        while True:
            try:
                await trio.to_thread.run_sync(call)
            except CommandError as error:
                if trio.current_time() > until:
                    raise
                if progress is not None:
                    progress.show(str(error))
                await trio.sleep(POLL_S)
            else:
                return

    async def period(self, net: Devnet, usdt: Address, treasury: Address) -> int:
        """Pay income into the treasury, wait until its payout period is closed, and return the period's number."""
        while net.connected_s is None:
            await net.refresh()
            await trio.sleep(POLL_S)
        await self._wait_for_rewards()
        self._console.say(f"Every node has earned LUCID. A customer pays {INCOME // USDT:,} USDT into the treasury.")
        await self._faucet.pay(usdt, treasury, INCOME)
        await net.refresh()
        period = int(net.said[0]["hour"]) // TIMING.month_hours
        progress = self._console.progress(f"payout period {period}")
        closing = [partial(ask, home.path, PAYROLL, PayrollArguments(month=period)) for home in self._homes]
        await run_concurrently(*[partial(self._retry_call, call, progress) for call in closing])
        progress.end()
        return period

    async def _wait_for_rewards(self) -> None:
        """Wait until each node has earned LUCID for publishing a block."""
        until = trio.current_time() + TIMEOUT_S
        progress = self._console.progress("LUCID")
        for at, home in enumerate(self._homes):
            while not (await ask_in_thread(home.path, REWARDS, RewardsArguments(first=0)))["rewards"]:
                if trio.current_time() > until:
                    raise UnavailableError(f"node {at} has earned no block reward: see {home.log}")
                progress.show(f"{at} of {NODES} nodes have published a slot")
                await trio.sleep(POLL_S)
        progress.end()

    async def pay(self, period: int) -> list[dict[str, Any]]:
        """Prepare, attest, sign twice and send the batch; return the outcome of each payment."""
        batch = self._root / f"{period}.batch"
        seen = self._root / "approved.csv"
        batch.unlink(missing_ok=True)
        rows = [f"{format_address(address)},passport seen {at}" for at, address in enumerate(self.accounts)]
        seen.write_text("\n".join(["account,papers", *rows, ""]), encoding="utf-8")
        await self._run_command(
            1, "payout", "prepare", str(period), "--trx-price", PRICE, "--out", str(batch), "--distribute"
        )
        await self._run_command(4, "payout", "attest", "--approved", str(seen))
        await self._run_command(1, "payout", "sign", "--yes", "--send")
        sent = (await self._run_command(2, "payout", "sign", "--yes", "--send"))["sent"]
        return [transaction for transaction in sent["transactions"] if transaction["account"] is not None]

    async def reported_payments(self, period: int) -> dict[str, int]:
        """Return the payments for a period that the volunteers' own nodes report, by account."""
        # Nodes scan for payments only up to the end of the period that their final blocks are in, and periods are short
        # here.
        paid_ms = wall_ms()
        until = trio.current_time() + TIMEOUT_S

        async def payouts_of_node(at: int) -> Any:
            home = self._homes[at]
            while (await ask_in_thread(home.path, PAYOUTS))["until"] < paid_ms:
                if trio.current_time() > until:
                    raise UnavailableError(f"a node is not scanning for its payments: see {home.log}")
                await trio.sleep(POLL_S)
            return (await self._run_command(at, "earnings"))["payouts"]

        earnings = await run_concurrently(*[partial(payouts_of_node, at) for at in range(NODES)])
        return {
            row["account"]: row["paid"] for rows in earnings for row in rows if row["month"] == period and row["txid"]
        }

    async def check_statement(self) -> None:
        """Check that the treasury's statement reconciles; the command fails otherwise."""
        await self._run_command(0, "treasury", "statement")

    async def payroll_roots(self, period: int) -> set[str]:
        """Return the Merkle roots of the payrolls that the nodes calculated independently."""
        return {(await self._run_command(at, "payroll", "show", str(period)))["root"] for at in range(NODES)}


async def _payday(root: Path, reader: Sequence[str], console: Console) -> int:
    began = time.monotonic()
    console.say("Starting a TRON sandbox on this machine. Nothing on it has any value.")
    async with sandbox(root / "tron", BLOCK_MS, LAG, height=MAINNET_HEIGHT) as box, _faucet(box) as faucet:
        day = Payday(root, box, faucet, console)
        usdt, treasury = await day.set_up()
        console.say(f"{NODES} nodes run a chain and take turns publishing blocks.")
        async with devnet(root, NODES, Carrier.LOOPBACK, TIMING) as net:
            period = await day.period(net, usdt, treasury)
            if len(roots := await day.payroll_roots(period)) != 1:
                raise CheckFailedError(f"the nodes disagree about payout period {period}: {', '.join(sorted(roots))}")
            console.say(f"All {NODES} nodes calculated the same payroll.")
            payments = await day.pay(period)
            paid = {payment["account"]: payment["amount"] for payment in payments if payment["done"]}
            if (reported := await day.reported_payments(period)) != paid:
                raise CheckFailedError(f"the volunteers' nodes report different payments than were made: {reported}")
            await day.check_statement()
        await day.report_load()
        accounts = [format_address(account) for account in day.accounts]
        balances = await _read(reader, box.url, format_address(usdt), accounts)
    for address, account in zip(day.accounts, accounts, strict=True):
        console.say(f"  {account}  {balances.get(account, paid.get(address.hex(), 0)) / USDT:>14,.6f} USDT")
    agree = not reader or all(
        balances[account] == paid.get(address.hex()) for address, account in zip(day.accounts, accounts, strict=True)
    )
    console.say(f"{len(paid)} volunteers were paid in {clock(time.monotonic() - began)}.")
    if reader:
        console.say(
            "An independent TRON client read these balances."
            if agree
            else "An independent TRON client read different balances."
        )
    console.result({"paid": paid, "month": period, "balances": balances, "seconds": round(time.monotonic() - began)})
    return DONE if agree and len(paid) == NODES else NO


async def _read(reader: Sequence[str], url: str, usdt: str, accounts: Sequence[str]) -> dict[str, int]:
    """Read the balances with a third-party client; empty if there is none."""
    if not reader:
        return {}
    node, *program = reader
    # Without this option, Node.js would look for packages next to the target of the symbolic link.
    command = [node, "--preserve-symlinks-main", *program, url, usdt, *accounts]
    done = await trio.run_process(command, capture_stdout=True)
    return {account: int(amount) for account, amount in json.loads(done.stdout).items()}


def main() -> int:
    """Run `./lucid payday`."""
    options = argparse.ArgumentParser(prog="./lucid payday", description=__doc__)
    options.add_argument(
        "--reader",
        nargs="+",
        default=[],
        help="a program that is given the URL, the USDT contract and accounts, and prints their balances as JSON",
    )
    options.add_argument("--json", action="store_true", help="print the result as one JSON object on the last line")
    args = options.parse_args()
    console = Console(as_json=args.json)
    root = RUN / "payday"
    shutil.rmtree(root, ignore_errors=True)
    root.mkdir(parents=True, mode=0o700)

    def run() -> int:
        try:
            return trio.run(_payday, root, args.reader, console)
        except BaseExceptionGroup as errors:
            raise cause(errors) from errors

    return program.run(run, lambda error: console.warn(str(error)))


if __name__ == "__main__":
    enter(main)
