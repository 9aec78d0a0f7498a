"""Counts the requests of a whole payday to a lite node and to a provider that allows three a second.

The sandbox has TRON's block time and finality, and the provider bans for 25 seconds. The client is not told the limit.
Every recipient is new, and every other one is a node operator. The run can take 45 minutes.
"""

from functools import partial
from itertools import pairwise
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

import trio

from consensus.ids import Address, keccak256
from consensus.rewards.revenue import USDT
from node.runtime.nursery import run_concurrently
from node.testbed.sandbox.process import sandbox
from node.text.amounts import TRX
from node.tron.outbox import POLL_S
from node.tron.responses import OutcomeState
from node.tron.worker_client import tron
from tests.bench.measure import table
from tests.node.payouts.payer import SIGNERS, FixedPayroll, paying, sending

COUNTS: Final = (40, 1_000)
LAG: Final = 19
RATE: Final = 3
BAN_MS: Final = 25_000
SMALLEST: Final = {"counts": (2,), "speed": 5}


class PaydayLoad(NamedTuple):
    """The load of one payday."""

    paid: int
    requests: dict[str, list[int]]
    """The requests of `prepare`, `sign` and `send`, refused ones included, by node."""
    bans: int
    seconds: float
    estimated: int
    burned: int


async def measure(folder: Path, count: int, speed: int = 1) -> PaydayLoad:
    """Pay `count` recipients, with blocks, limits and bans that are `speed` times as fast as TRON's."""
    people = [Address(keccak256(b"%d" % number)[12:]) for number in range(count)]
    payroll = FixedPayroll(100 * USDT * count, people, people[::2])
    async with paying(folder / "tron", sun=20 * TRX * count, day_cap=100 * USDT * count) as stage:
        await stage.faucet.pay(stage.payouts.usdt, stage.payouts.treasury, 100 * USDT * count)
        await stage.box.mine(LAG)
    async with sandbox(folder / "tron", int(1_000 * POLL_S / speed), LAG) as box:
        lite = await box.front("lite")
        provider = await box.front("provider", api_key="bench", rate=RATE * speed, ban_ms=BAN_MS // speed)
        fronts = {"lite node": lite, "provider": provider}
        totals = {name: [0] for name in fronts}

        async def end_step() -> None:
            for name, front in fronts.items():
                totals[name].append((await front.counts())["requests"])

        nodes = [f"{lite.url},solidity={lite.solidity_url},jsonrpc={lite.jsonrpc_url}", f"{provider.url},key=bench"]
        async with tron(nodes, None, may_be_plain=True) as stage.tron:
            began = trio.current_time()
            made = await stage.preparing(payroll).prepare(0, 300_000, {})
            await end_step()
            file = stage.signed(stage.attested(made.batch), *SIGNERS[:2])
            await stage.preparing(payroll).review(file)
            await end_step()
            async with sending(stage.tron, stage.store, stage.payouts, folder, look_s=POLL_S / speed) as post:
                results = await post.send(file)
            await end_step()
        return PaydayLoad(
            sum(one.sent.state is OutcomeState.SOLID for one in results if one.order.payment is not None),
            {name: [after - before for before, after in pairwise(steps)] for name, steps in totals.items()},
            (await provider.counts())["bans"],
            trio.current_time() - began,
            made.sun,
            sum(one.sent.fee for one in results),
        )


def main(folder: Path, _rounds: int, *, counts: tuple[int, ...] = COUNTS, speed: int = 1) -> None:
    """Run a small and a large payday side by side, and print their loads."""

    async def report(folder: Path, count: int) -> None:
        load = await measure(folder, count, speed)
        print(
            f"{load.paid} of {count} paid in {load.seconds:.0f} s with {load.bans} bans; "
            f"{load.estimated / TRX:.1f} TRX estimated, {load.burned / TRX:.1f} burned"
        )
        rows = [(name, *map(str, steps), f"{sum(steps) / count:.2f}") for name, steps in load.requests.items()]
        table([("requests", "prepare", "sign", "send", "per payment"), *rows])

    with TemporaryDirectory(dir=folder) as made:
        trio.run(run_concurrently, *[partial(report, Path(made) / str(count), count) for count in counts])
