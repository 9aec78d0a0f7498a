"""A recipient sets a payout address and a fee share on a real daemon, with commands and in the web UI."""

import tempfile
from html import unescape
from pathlib import Path

import httpx
import pytest

from node.network_spec.membership import load
from node.network_spec.network_file import Carrier, PayingTerms, Timing, seal_terms, write_file
from node.payouts.batches.batch import read_address
from node.testbed.devnet import create_nodes, run_daemon
from node.tron.addresses import format_address
from node.web.accounts import Accounts
from node.web.app import make_app
from node.web.auth import RequestRateLimiter
from tests.node.network_spec.networks import PAYOUTS
from tests.node.payouts.payer import PEOPLE
from tests.node.web.clients import csrf_of, new_code
from tests.system.homes import poll_until, typed

pytestmark = [pytest.mark.system, pytest.mark.wall_clock]
TIMING = Timing(slot_s=3, hour_slots=3, era_hours=3, month_hours=3, rank_ms=300, vote_ms=1_900, window_days=30)
EXCHANGE, WALLET = map(format_address, PEOPLE[:2])
PAGE = "/payouts/requests"


async def test_requests_are_set_shown_and_withdrawn(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    with tempfile.TemporaryDirectory(prefix="dn-") as folder:
        # A block that mints a reward has no room for its proposer's other calls, so a second node is needed.
        (home, author), (other, _) = create_nodes(Path(folder), 2, Carrier.LOOPBACK, TIMING, founders=2)
        first = load(home.network)[1]
        terms = PayingTerms(first.genesis, 2, first.issued, first.bootstrap, PAYOUTS, storage=first.storage)
        for each in (home, other):
            each.network.write_text(write_file(seal_terms(terms, author), []))

        async def recorded(to: str | None, share: int) -> None:
            wanted = (to, share, False)
            await poll_until(
                home.path, lambda own: (own["to"], own["fee_share"], own["pending"]) == wanted, "payout_requests"
            )

        await typed(home.path, "payout", "set-address", format_address(PAYOUTS.usdt), expected=2)
        assert not (await typed(home.path, "payout", "elsewhere", EXCHANGE))["recorded"]
        assert read_address(terms.network, Path("elsewhere.wish").read_bytes()).to == PEOPLE[0]
        async with run_daemon(home), run_daemon(other):
            await recorded(EXCHANGE, 5)
            await typed(home.path, "payout", "set-address", WALLET, "--out", str(home.network), expected=2)
            assert (await typed(home.path, "payout", "requests"))["to"] == EXCHANGE
            await typed(home.path, "payout", "set-address", "--withdraw")
            assert (await typed(home.path, "payout", "set-fee-share", "10"))["fee_share"] == 10
            await recorded(None, 10)

            secret = Accounts(home.web).add("ann", "operator", b"correct horse")
            app = make_app(home)
            app.app.state.attempts = RequestRateLimiter(1_000, 1_000)
            transport = httpx.ASGITransport(app)
            async with httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1:8080") as client:
                login = {"name": "ann", "passphrase": "correct horse", "code": new_code(home, secret)}
                await client.post("/login", data=login)
                csrf = csrf_of(await client.get(PAGE))

                async def post(action: str, **fields: str) -> int:
                    form = {"csrf": csrf, "code": new_code(home, secret)} | fields
                    return (await client.post(f"{PAGE}/{action}", data=form)).status_code

                assert await post("address", to=EXCHANGE, code="") == 403
                assert await post("address", to="0x" + PEOPLE[0].hex()) == await post("fee-share", percent="0") == 400
                assert await post("address", to=WALLET) == await post("fee-share", percent="25") == 303
                await recorded(WALLET, 25)
                text = unescape((await client.get(PAGE)).text)
                assert WALLET in text
                assert "every signer sees it" in text
                assert await post("withdraw") == 303
                await recorded(None, 25)
