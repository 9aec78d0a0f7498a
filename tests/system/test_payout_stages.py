"""A running network replaces the released routers, adopts payroll version 2 and leaves its first TRON chain."""

import re
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import httpx
import pytest
import trio

from node.exits import NO, UNAVAILABLE, USAGE
from node.home.data_directory import Home
from node.network_spec.membership import load
from node.network_spec.network_file import PayingTerms, seal_terms, stages_of, write_file
from node.testbed.payout_demo import TRX
from node.tron.addresses import format_address
from node.tron.router_state import settings_of
from node.tron.transactions import TrxTransfer
from node.wallet.vault import open_vault
from node.web.accounts import Accounts
from node.web.app import make_app
from tests.node.network_spec.networks import AUTHOR, WHOLE
from tests.node.payouts.payer import INCOME, paying
from tests.node.web.clients import csrf_of, new_code
from tests.released.archives import unpack_program
from tests.system.homes import Homes, poll_until, typed, typed_here

pytestmark = [pytest.mark.system, pytest.mark.wall_clock]

QUICK = ("slot_s=1", "hour_slots=3", "era_hours=3", "month_hours=3", "rank_ms=100", "vote_ms=650")
"""Payout periods of 9 s."""


class Operator:
    """A signed-in operator of a node's web UI."""

    def __init__(self, home: Home, client: httpx.AsyncClient) -> None:
        self._home, self.client = home, client
        self._secret = Accounts(home.web).add("ann", "operator", b"correct horse")

    def code(self) -> str:
        return new_code(self._home, self._secret)

    async def confirm(self, page: httpx.Response, path: str, code: str | None = None) -> httpx.Response:
        """Submit the hidden fields of a confirmation page."""
        fields = dict(re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)"', page.text))
        return await self.client.post(path, data=fields | {"code": self.code() if code is None else code})


@asynccontextmanager
async def operator(path: Path) -> AsyncIterator[tuple[Operator, str]]:
    transport = httpx.ASGITransport(make_app(Home(path)))
    async with httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1:8080") as client:
        ann = Operator(Home(path), client)
        await client.post("/login", data={"name": "ann", "passphrase": "correct horse", "code": ann.code()})
        yield ann, csrf_of(await client.get("/payouts/stages"))


async def go_live(homes: Homes, ann: Operator, change: dict[str, str]) -> httpx.Response:
    """Sign new books for a period that begins soon, and return the page that was confirmed.

    If that period begins before TRON has finished, the change is refused, and is repeated with a later one.
    """
    home = homes.path(0)
    for notice in range(2, 20):
        period = (await homes.until(0, bool))[-1]["hour"] // 3 + notice
        review = await ann.client.post("/payouts/stages/review", data={**change, "period": period})
        if "too early" in review.text:
            continue
        assert "starts with empty books" in review.text
        assert (await ann.confirm(review, "/payouts/stages/add", "")).status_code == 403
        assert (await ann.confirm(review, "/payouts/stages/add")).status_code == 303
        state = (await poll_until(home, lambda state: not state["doing"], "stage_progress"))[-1]
        if not state["problem"]:
            return review
        assert "too early" in state["problem"]
    raise AssertionError("every period began too soon")


async def test_author_changes_the_payouts_and_a_member_follows(tmp_path: Path) -> None:
    with tempfile.TemporaryDirectory(prefix="st") as name:  # short enough for the control sockets
        folder = Path(name)
        homes = Homes(folder)
        await trio.to_thread.run_sync(homes.make, range(2), *QUICK)
        founder, member = homes.path(0), homes.path(1)
        secrets = open_vault(Home(founder).vault.read_bytes(), None)
        own = format_address(secrets.address)
        async with paying(tmp_path / "old", router_version=1) as old, paying(tmp_path / "new") as new:
            # The founder has neither the pause key nor the compliance key of the old routers.
            for chain in (old, new):
                await chain.faucet.execute(TrxTransfer(chain.faucet.address, secrets.address, 2_000 * TRX))
            _, plain = load(folder / "file")
            first = PayingTerms(plain.genesis, 2, plain.issued, plain.bootstrap, old.payouts, storage=plain.storage)
            (folder / "2").write_text(write_file(seal_terms(first, secrets.identity), []))
            await trio.to_thread.run_sync(typed_here, member, "network", "update", f"{folder}/2")

            Home(founder).write_settings({"tron_nodes": old.box.url})
            async with homes.daemon(0):
                await homes.until(0, bool)
                assert "names no treasury" in (await typed(founder, "payroll", "show", expected=UNAVAILABLE))["error"]
                await typed(founder, "network", "update", f"{folder}/2")
                assert len((await typed(founder, "treasury", "routers"))["routers"]) == 2, "the node has restarted"
                migrate = ("payout", "migrate", "--compliance", own, "--out", f"{folder}/3")
                assert "--yes" in (await typed(founder, *migrate, expected=USAGE))["error"]
                made = await typed(founder, *migrate, "--yes")
                migrated = stages_of(load(folder / "3")[1])[-1].payouts
                assert (made["router"], migrated.former_routers) == (migrated.router.hex(), old.payouts.all_routers)
                assert (await settings_of(old.tron, migrated.kyc_router))[:2] == (secrets.address, secrets.address)
                assert "version 2 already" in (await typed(founder, *migrate, expected=NO))["error"]
                assert "mainnet nodes" in (await typed(founder, "payout", "go-live", expected=USAGE))["error"]
                await old.box.skip(1_000)  # TRON must be final beyond every period that ends in the meantime
                books = await typed(founder, "treasury", "statement")
                assert (len(books["accounts"]), sum(books["closing"].values())) == (5, INCOME)
                listed = (await typed(founder, "treasury", "routers"))["routers"]
                assert [router["version"] for router in listed] == [1, 1, 2, 2]
                move = ("treasury", "move", "other", "1", "--to", own, "--out", f"{folder}/order")
                assert "former routers are not paused" in (await typed(founder, *move, expected=UNAVAILABLE))["error"]
                upgrade = ("payout", "upgrade", "--reference-fee", "4", "--yes", "--out")
                await typed(founder, *upgrade, f"{folder}/4")
                assert "already" in (await typed(founder, *upgrade, f"{folder}/5", expected=NO))["error"]
                assert (await typed(founder, "status"))["failures"] == {}

            Home(founder).write_settings({"tron_nodes": new.box.url})
            async with homes.daemon(0):
                await homes.until(0, bool)
                assert "set tron.nodes" in (await typed(founder, "wallet", expected=USAGE))["error"]
                async with operator(founder) as (ann, csrf):
                    change = {"csrf": csrf, "change": "go-live", "usdt": format_address(new.payouts.usdt)}
                    review = await go_live(homes, ann, change)
                    await poll_until(founder, lambda reply: reply["sun"] > 0, "tron_account")
                    assert "start again" in (await ann.confirm(review, "/payouts/stages/add")).text
                    newest = (await ann.client.get("/payouts/stages/file")).content
                    assert "which does not carry over" in (await ann.client.get("/payouts")).text
                test, other = (await typed(founder, "status"))["ledgers"]
                assert (test["last"] + 1, other["tron"]) == (other["first"], new.box.genesis.hex())
                assert "has lapsed" in (await typed(founder, "payroll", "show", "0", expected=USAGE))["error"]

        _, terms = load(Home(founder).network)
        last = stages_of(terms)[-1]
        assert (last.reference_fee, last.payouts.books, last.payouts.first_month) == (4_000_000, 1, other["first"])
        async with operator(member) as (ann, csrf):
            review = await ann.client.post("/payouts/stages/read", data={"csrf": csrf}, files={"network": newest})
            assert "tron.nodes in config.toml must name" in review.text
            assert (await ann.confirm(review, "/payouts/stages/install")).status_code == 200
        assert load(Home(member).network)[1] == terms

        (folder / "wrong").write_text(write_file(seal_terms(replace(first, sequence=9), secrets.identity), []))
        assert "omits" in (await typed(member, "network", "update", f"{folder}/wrong", expected=USAGE))["error"]
        revise = ("network", "revise", f"{folder}/3", "--out", f"{folder}/no")
        assert "predates" in (await typed(founder, *revise, expected=USAGE))["error"]


@pytest.mark.long
async def test_released_node_refuses_a_file_with_stages(tmp_path: Path) -> None:
    (tmp_path / "staged").write_text(write_file(seal_terms(WHOLE, AUTHOR), []))
    command = [*unpack_program(tmp_path / "release"), "network", "show", str(tmp_path / "staged")]
    done = await trio.run_process(command, capture_stderr=True, check=False)
    assert (done.returncode, b"not the fields of a" in done.stderr) == (USAGE, True)
