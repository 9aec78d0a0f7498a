"""The example of the split, payroll version 2 from the first period, and the TRON nodes that an author suggests."""

from dataclasses import replace
from io import StringIO
from pathlib import Path

import pytest

from consensus.ids import Millis
from consensus.rewards import revenue
from consensus.rewards.revenue import USDT
from node.commands.money.payroll_choice import choose_reference_fee
from node.exits import NO, USAGE, UsageError
from node.network_spec.description import text_of
from node.network_spec.membership import joined_network, load, save_network_file, sign_terms
from node.network_spec.network_file import (
    TIMINGS,
    Carrier,
    Mode,
    StagedTerms,
    check_terms,
    period_start,
    stage_of,
    stages_of,
    suggested_nodes,
)
from node.network_spec.stage_revisions import check_suggestion, with_payouts, with_stage
from node.payouts.stages.stage_change import track_suggested_nodes
from node.testbed.devnet import create_nodes
from node.text.console import Console
from node.transport.setup import tron_of
from node.wallet.passphrases import unlock
from tests.node.payouts.batches import PAYOUTS
from tests.node.payouts.commands import typed

pytestmark = pytest.mark.component

LOCAL = "http://127.0.0.1:8090"
PUBLIC = "https://tron.example.org"


@pytest.fixture
def homes(tmp_path: Path):
    """The author of a devnet on loopback, and a member."""
    return [home for home, _ in create_nodes(tmp_path, 2, Carrier.LOOPBACK, TIMINGS[Mode.DEVNET])]


def over_tor(terms):
    return replace(terms, genesis=replace(terms.genesis, carrier=Carrier.TOR), bootstrap=())


def test_example_follows_the_rules_of_the_payroll(monkeypatch: pytest.MonkeyPatch) -> None:
    def shown() -> str:
        said = StringIO()
        assert choose_reference_fee(Console(out=said), None, 0, yes=True) == 0
        return said.getvalue()

    for part in (" 40 USDT are shared", "20 million", "reaches 10 USDT", "takes 60 %", "reaches 120 USDT", "takes 5 %"):
        assert part in shown()
    monkeypatch.setattr(revenue, "TAX", 8)
    assert " 50 USDT are shared" in shown()


def test_new_treasury_keeps_payroll_version_2() -> None:
    assert choose_reference_fee(Console(out=StringIO()), 2, 4 * USDT, yes=True) == 4 * USDT
    with pytest.raises(UsageError, match="which is final"):
        choose_reference_fee(Console(out=StringIO()), 1, 4 * USDT, yes=True)


@pytest.mark.parametrize(("first", "current"), [(0, 0), (0, 5), (3, 3), (7, 2)])
def test_version_2_applies_from_the_first_period_in_the_released_format(homes, first: int, current: int) -> None:
    held = joined_network(homes[0])
    terms = with_payouts(held, replace(PAYOUTS, first_month=first), Millis(period_start(held, current) + 1), 6 * USDT)
    check_terms(terms)
    assert (type(terms), stage_of(terms, first).reference_fee) == (StagedTerms, 6 * USDT)


@pytest.mark.parametrize(
    "entry",
    [
        LOCAL,
        "http://localhost:8090",
        "http://[::1]:8090",
        "https://127.0.0.1",
        "https://127.1",
        "https://0x7f.0x1",
        "https://192.168.1.5",
        "https://nas.local",
        "https://tron.localhost",
        "http://tron.example.org",
        f"{PUBLIC},jsonrpc={LOCAL}",
        f"{PUBLIC},solidity=https://10.0.0.1",
        f"{PUBLIC},key-file=vault",
        f"{PUBLIC},key=abc",
        f"{PUBLIC}/{'a' * 600}",
    ],
    ids=lambda entry: entry[:50],
)
def test_member_on_tor_refuses_a_suggestion_of_its_own_machine_network_or_files(homes, entry: str) -> None:
    terms = over_tor(joined_network(homes[1]))
    with pytest.raises(UsageError, match=r"suggest"):
        check_suggestion(terms, [PUBLIC + ":8443", entry])
    with pytest.raises(UsageError, match=r"suggest"):
        tron_of(homes[1], homes[1].config(), terms, [entry])


def test_own_nodes_come_before_suggested_ones(homes) -> None:
    home, terms = homes[1], joined_network(homes[1])
    check_suggestion(over_tor(terms), [f"{PUBLIC},rate=3", f"http://{'a' * 56}.onion:8090,solidity=8091,jsonrpc=8545"])
    assert tron_of(home, home.config(), terms) is None
    assert tron_of(home, home.config(), terms, [LOCAL]).endpoints == (LOCAL,)
    home.write_settings({"tron_nodes": "http://127.0.0.1:9090"})
    assert tron_of(home, home.config(), terms, [LOCAL]).endpoints == ("http://127.0.0.1:9090",)


async def test_author_suggests_nodes_and_withdraws_them(homes, tmp_path: Path) -> None:
    author, member = homes
    files = [str(tmp_path / name) for name in ("suggested.network", "withdrawn.network")]
    suggest = ("payout", "suggest-nodes", "--out", files[0])
    assert "no payouts yet" in (await typed(author, *suggest, LOCAL))[1]
    held = joined_network(author)
    paying = with_payouts(held, PAYOUTS, held.issued)
    save_network_file(author, text_of(sign_terms(paying, unlock(author, None).identity), paying), first=False)
    assert (await typed(member, *suggest, LOCAL))[0] == NO
    for wrong in ((), (PUBLIC,), (LOCAL, LOCAL), (LOCAL, "--withdraw"), [f"{LOCAL}/{at}" for at in range(5)]):
        assert (await typed(author, *suggest, *wrong))[0] == USAGE

    assert "0.7.0 or later" in (await typed(author, *suggest, LOCAL))[1]
    code, said = await typed(member, "network", "update", files[0])
    assert (code, LOCAL in said, suggested_nodes(joined_network(member))) == (0, True, (LOCAL,))
    terms = joined_network(author)
    assert suggested_nodes(with_stage(terms, replace(stages_of(terms)[0], period=9, reference_fee=USDT))) == (LOCAL,)

    assert (await typed(author, "payout", "suggest-nodes", "--withdraw", "--out", files[1]))[0] == 0
    assert type(load(Path(files[1]))[1]) is type(paying)  # which earlier releases read


def test_cashbook_from_suggested_nodes_is_read_again_from_own_ones(tmp_path: Path) -> None:
    page, payroll = tmp_path / "cashbook" / "books" / "0.page", tmp_path / "0.payroll"
    page.parent.mkdir(parents=True)
    payroll.touch()
    for are_used, is_kept in ((False, True), (True, True), (True, True), (False, False), (False, True)):
        page.touch()
        track_suggested_nodes(tmp_path, are_used)
        assert (page.exists(), payroll.exists()) == (is_kept, True)
