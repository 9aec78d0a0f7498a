"""Several people act on one treasury: each order is sent twice and from two nodes at once, also against a rival."""

import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import pytest
import trio

from consensus.rewards.revenue import USDT
from node.payouts.multisig.reclaiming import advise_reclaim
from node.runtime.nursery import run_concurrently
from node.text.amounts import format_amount
from node.text.value_parsers import dollars
from node.tron import routers
from node.tron.addresses import format_address
from node.tron.router_state import pending_change, settings_of
from tests.node.payouts.commands import typed
from tests.node.payouts.payer import PayingNetwork, paying
from tests.node.payouts.treasury_signers import EXCHANGE, HOLDER, OFFICE, TO, Signers, close_period, signers_of

pytestmark = [pytest.mark.component, pytest.mark.usefixtures("in_tmp")]
Capture = pytest.CaptureFixture[str]


@asynccontextmanager
async def treasurers(folder: Path, capfd: Capture) -> AsyncIterator[tuple[PayingNetwork, Signers]]:
    async with (
        paying(folder / "tron") as stage,
        signers_of(stage, stage.payouts, await close_period(stage), capfd) as nodes,
    ):
        yield stage, nodes


async def at_once(nodes: Signers, *commands: tuple[str, ...]) -> list[tuple[int, str]]:
    """Run each `treasury` command on another node, all at the same time."""
    pairs = zip(nodes.homes, commands, strict=False)
    return await run_concurrently(*[partial(typed, home, "treasury", *words) for home, words in pairs])


async def race(stage: PayingNetwork, nodes: Signers, *orders: str) -> list[tuple[int, str]]:
    """Send orders from different nodes, so that each has passed its checks before any takes effect."""

    async def broadcasts() -> int:
        paths = (await stage.box.counts())["paths"]
        return sum(count for path, count in paths.items() if "broadcast" in path)

    async def release(wanted: int) -> None:
        while await broadcasts() < wanted:
            await trio.sleep(0.05)
        await stage.box.hold(on=False)
        await stage.box.mine()

    await stage.box.hold(on=True)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(release, await broadcasts() + len(orders))
        return await at_once(nodes, *[("send", order) for order in orders])


def reclaim_in(output: str) -> list[str]:
    """Return the arguments of the `treasury reclaim` that an output names."""
    (command,) = re.findall(r"`lucid-node treasury (reclaim [^`]+)`", output)
    return command.split()


async def test_every_order_takes_effect_once_and_its_twin_succeeds(tmp_path: Path, capfd: Capture) -> None:
    async with treasurers(tmp_path, capfd) as (stage, nodes):

        async def twice(*words: str, twin_is_told: str) -> str:
            """Carry out an order while an equal one is open, and return the latter."""
            order = f"{words[0]}-first"
            created = await at_once(nodes, (*words, "--out", order), (*words, "--out", f"{order}-unused"))
            assert [code for code, _ in created] == [0, 0]
            await stage.box.mine()  # orders that refer to the same block would be the same transactions
            twin = await nodes.signed(*words, node=1)
            for signer in (0, 1):
                await nodes.run(signer, "sign", order, "--yes")
            assert [code for code, _ in await at_once(nodes, ("send", order), ("send", order))] == [0, 0]
            again = await at_once(nodes, ("send", twin), ("sign", twin, "--yes"), ("send", order))
            assert [code for code, _ in again] == [0, 0, 0], again
            assert (twin_is_told in again[0][1], twin_is_told in again[1][1]) == (True, True), again
            assert "carried out before" in again[2][1]
            assert (await nodes.run(2, "sign", order, "--yes"))["done"]
            return twin

        await twice("move", "taxes", "100", *TO, twin_is_told="Another order has made the same payment")
        await twice("pay", "0", format_address(HOLDER), twin_is_told="Another order has made the same payment")
        assert (await stage.has(OFFICE), await stage.has(EXCHANGE)) == (100 * USDT, 1_000 * USDT)
        await stage.faucet.pay(stage.payouts.usdt, stage.payouts.router, 7 * USDT)
        await twice("reclaim", format_address(stage.payouts.router), twin_is_told="The router is empty already")
        await twice("propose", "--max-daily", "5", twin_is_told="Another order has proposed the same change")
        stale = await twice("cancel", twin_is_told="no longer pending")

        await nodes.execute("propose", "--max-daily", "6")
        assert (await nodes.run(2, "send", stale))["sent"] == 0
        assert await pending_change(stage.tron, stage.payouts.router) is not None, "that order was for another change"
        await stage.box.warp(routers.CHANGE_DELAY_S * 1000)
        too_late = await nodes.signed("cancel")
        await twice("apply", twin_is_told="Another order has applied this change")
        assert "no change of the routers is pending" in await nodes.refusal(2, "send", too_late)
        assert (await settings_of(stage.tron, stage.payouts.kyc_router)).caps.day == 6 * USDT


async def test_rival_orders_pay_once_and_name_the_usdt_in_the_router(tmp_path: Path, capfd: Capture) -> None:
    async with treasurers(tmp_path, capfd) as (stage, nodes):
        router = stage.payouts.router
        orders = [await nodes.signed("move", "taxes", "300", *TO)]
        await stage.box.mine()  # orders that refer to the same block would be the same transactions
        orders.append(await nodes.signed("move", "taxes", "300", *TO))
        results = await race(stage, nodes, *orders)
        assert [code for code, _ in results] == [0, 0], results
        (second,) = [output for _, output in results if "Another order has made the same payment" in output]
        assert (await stage.has(OFFICE), await stage.has(router)) == (300 * USDT, 300 * USDT)
        await nodes.execute(*reclaim_in(second))

        orders = [await nodes.signed("move", "vault", amount, *TO) for amount in ("1500", "1600")]
        (won, _), (lost, output) = sorted(await race(stage, nodes, *orders))
        paid = await stage.has(OFFICE) - 300 * USDT
        assert (won, lost, f"another order has paid {format_amount(paid)} USDT" in output) == (0, 1, True), output
        assert reclaim_in(output)[1:] == [format_address(router), format_amount(3_100 * USDT - paid)]
        assert await stage.has(router) == 3_100 * USDT - paid


async def test_order_that_runs_out_of_time_costs_no_more_than_stated(tmp_path: Path, capfd: Capture) -> None:
    async with treasurers(tmp_path, capfd) as (stage, nodes):
        for amount in ("1700", "1701"):  # the funding is quick enough, but the payment is not
            order = await nodes.signed("move", "vault", amount, *TO)
            review, before = await nodes.run(0, "read", order), await stage.tron.account(stage.payouts.treasury)
            await stage.box.ask("sandbox/speed", steps_per_ms=12)
            errors = [await nodes.refusal(node, "send", order) for node in (0, 1)]
            assert errors[0] == errors[1]
            for part in ("exceeded TRON's CPU limit", "0 of 1 payments were made: create a new order"):
                assert part in errors[0]
            assert reclaim_in(errors[0])[2] == amount
            burned = before.sun - (await stage.tron.account(stage.payouts.treasury)).sun
            assert review["sun"] < burned <= review["worst_sun"]

        code, statement = await nodes.text(0, "statement")
        assert (code, "The treasury itself holds only 1599 USDT" in statement) == (0, True)
        assert reclaim_in(await nodes.refusal(0, "move", "vault", "all", *TO)) == reclaim_in(statement)
        await stage.box.ask("sandbox/speed", steps_per_ms=10_000)
        await nodes.execute(*reclaim_in(statement))
        assert "reclaim" not in (await nodes.text(0, "statement"))[1]


async def test_second_sender_waits_for_a_transaction_that_is_not_final(tmp_path: Path, capfd: Capture) -> None:
    async with paying(tmp_path / "tron", block_ms=50, lag=30) as stage:
        async with signers_of(stage, stage.payouts, await close_period(stage), capfd) as nodes:
            order = await nodes.signed("propose", "--max-daily", "5")

            async def late() -> tuple[int, str]:
                while await pending_change(stage.tron, stage.payouts.router) is None:
                    await trio.sleep(0.05)
                return await typed(nodes.homes[1], "treasury", "send", order)

            first, second = await run_concurrently(partial(typed, nodes.homes[0], "treasury", "send", order), late)
            assert (first[0], second[0], "carried out before" in second[1]) == (0, 0, True), second


@pytest.mark.parametrize("amount", [1, 12_345_000, 1_000 * USDT, 2_304_700_000])
def test_advised_amount_is_accepted_as_an_argument(amount: int) -> None:
    assert dollars(reclaim_in(*advise_reclaim({OFFICE: amount}))[2]) == amount
