"""The forms with which a network's author changes its payouts, in front of a fake daemon."""

from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import httpx
import pytest
import trio

from node.control.server import ControlServer, Request
from node.home.data_directory import Home
from node.network_spec.network_file import seal_terms, write_file
from node.payouts.stages.stage_calls import REVIEW_STAGE, STAGE_PROGRESS
from node.tron.addresses import format_address
from node.web.accounts import Accounts
from tests.node.network_spec.networks import AUTHOR, PAYOUTS, stage, staged
from tests.node.web.application import new_app
from tests.node.web.clients import signed_in

pytestmark = pytest.mark.component


class Author(NamedTuple):
    """The signed-in author, and the state that the daemon reports."""

    client: httpx.AsyncClient
    csrf: str
    progress: dict[str, str]

    async def review(self, **fields: str) -> httpx.Response:
        return await self.client.post("/payouts/stages/review", data={"csrf": self.csrf, **fields})


@pytest.fixture
async def author(tmp_path: Path, nursery: trio.Nursery) -> AsyncIterator[Author]:
    home, progress = Home(tmp_path), {"doing": "", "problem": ""}
    home.create()
    home.network.write_text(write_file(seal_terms(staged(stage(5, fee=6)), AUTHOR), []))

    async def explain(_request: Request[Any]) -> Mapping[str, Any]:
        return {"node": AUTHOR.public.hex()}

    async def report(_request: Request[Any]) -> Mapping[str, Any]:
        return progress

    async def review(request: Request[Any]) -> Mapping[str, Any]:
        flags = dict.fromkeys(("real", "pauses", "postpones"), False)
        cost = {"most": 10**9 * (request.args["change"] == "go-live"), "sun": 0, "author": "TAuthor"}
        return {"understood": {**request.args, "period": 7}, "begins": 0, "treasury": "T", **cost, **flags}

    control = ControlServer(home.path)
    for name, call in (("explain", explain), (STAGE_PROGRESS.name, report), (REVIEW_STAGE.name, review)):
        control.add(name, call)
    await nursery.start(control.serve)
    async with httpx.AsyncClient(
        transport=httpx.ASGITransport(new_app(home)), base_url="http://127.0.0.1:8080"
    ) as client:
        yield Author(client, await signed_in(client, Accounts(home.web)), progress)


async def test_page_follows_a_change_and_withholds_the_file_that_it_outdates(author: Author) -> None:
    idle = (await author.client.get("/payouts/stages")).text
    assert ("data-poll" in idle, "Download the network file" in idle) == (False, True)
    author.progress["doing"] = "creating the router"
    busy = (await author.client.get("/payouts/stages")).text
    assert ("data-poll" in busy, "Download the network file" in busy) == (True, False)
    assert 'data-live="node"' in busy


async def test_review_shows_the_exact_amount_that_is_signed(author: Author) -> None:
    for given, shown in (("4.5", "4.50"), ("4.1250", "4.125000")):
        assert f"<dd>{shown}</dd>" in (await author.review(change="upgrade", reference_fee=given)).text


async def test_review_names_the_account_that_must_be_funded(author: Author) -> None:
    assert "TAuthor" in (await author.review(change="go-live")).text
    assert "TAuthor" not in (await author.review(change="upgrade")).text


async def test_going_live_shows_the_split_and_offers_payroll_version_2(author: Author, tmp_path: Path) -> None:
    assert 'name="payroll_2"' not in (await author.client.get("/payouts/stages")).text
    Home(tmp_path).network.write_text(write_file(seal_terms(staged(), AUTHOR), []))
    assert 'name="payroll_2" value="1" checked' in (await author.client.get("/payouts/stages")).text
    first, second = [(await author.review(change="go-live", **ticked)).text for ticked in ({}, {"payroll_2": "1"})]
    assert "LUCID holders</dt><dd>40.00 USDT" in first
    assert ("takes 60 %" in first, "Reference fee" in first) == (True, False)
    assert ("takes 5 %" in second, "Reference fee, in USDT</dt><dd>6.00" in second) == (True, True)


async def test_incomplete_list_of_signers_is_refused(author: Author) -> None:
    refused = await author.review(change="go-live", signer_2=format_address(PAYOUTS.signers[0]))
    assert (refused.status_code, "Name all three signers" in refused.text) == (400, True)
