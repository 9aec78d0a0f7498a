"""Governance API: proposals are listed from the contracts, an account votes once, and refusals give a reason."""

import argparse
import io
import re
from collections.abc import Mapping
from itertools import accumulate
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from consensus.ids import Address, Millis
from consensus.params import MAINNET
from consensus.rewards.governed import STABILISER, parameter_ranges
from node.chain.contract_calls import calldata
from node.chain.execution.genesis import ADDRESSES, ContractSet
from node.chain.execution.index import number_key
from node.chain.execution.transactions import sign
from node.chain.outbox import Outbox
from node.chain.voting import governance_api
from node.chain.voting.governance import elections, periods_of, set_parameter
from node.chain.voting.governance_api import GovernanceApi
from node.chain.voting.governed_parameters import FIXED
from node.commands.money import governance
from node.commands.money.governance import _DESCRIPTIONS, _format_overview
from node.ethereum.secp256k1 import address_of
from node.exits import CheckFailedError, UsageError
from node.home.data_directory import Home
from node.runtime.log import EventLog
from node.testbed.doubles.memory_store import MemoryStore
from node.text.console import Console, format_time
from node.tron.addresses import format_address
from tests.consensus.worlds import ChainBuilder
from tests.contracts.world import World
from tests.node.chain import branches
from tests.node.chain.branches import ME, SECRET, SPEC
from tests.node.chain.governance_hall import OTHER, Hall, served
from tests.node.control.declared import checked_call, control_of

pytestmark = pytest.mark.component


class Voter:
    """An account that uses the API; blocks are produced whenever a call waits for one."""

    def __init__(self, hall: Hall, rules_2_era: int | None = 0) -> None:
        self.hall = hall
        builder = ChainBuilder(1, rules_2_era=rules_2_era)
        hall.participant = SimpleNamespace(spec=builder.spec, next=lambda: (builder.genesis, 1), own=None)
        self.outbox = Outbox(MemoryStore(), hall, SECRET, SPEC.chain_id, EventLog(level="error"))
        self.governing = GovernanceApi(hall, self.outbox, lambda: Millis(1_000 * SPEC.began_s))
        self.said: list[Mapping[str, Any]] = []

    async def listed(self) -> dict[str, Any]:
        return await checked_call(control_of(self.governing), "governance")

    async def _hear(self, update: Mapping[str, Any]) -> None:
        self.said.append(dict(update))

    async def does(self, **args: Any) -> Mapping[str, Any]:
        return await served(
            self.hall, [self.outbox], lambda: checked_call(control_of(self.governing), "govern", args, None, self._hear)
        )


async def test_ineligible_account_gets_reason_and_sends_nothing() -> None:
    voter = Voter(Hall())
    with pytest.raises(CheckFailedError, match="registered for three complete payout periods"):
        await voter.does(do="propose", parameter="cooldownSlots", value=24)
    assert voter.outbox.subjects() == ()
    overview = await voter.listed()
    assert (overview["eligible"], overview["may_vote"], overview["proposals"], overview["signers"]) == (
        0,
        False,
        [],
        [],
    )


async def test_overview_describes_one_head_while_the_executor_is_ahead() -> None:
    hall = Hall(ME, address_of(OTHER))
    voter = Voter(hall)
    before = await voter.listed()
    assert (before["eligible"], before["may_vote"]) == (2, True)
    earlier = hall.head, hall.head_number
    await voter.does(do="propose", parameter="cooldownSlots", value=24)
    hall.head, hall.head_number = earlier
    assert await voter.listed() == before


@pytest.mark.parametrize("lag", range(4))
async def test_open_proposal_is_listed_once_whichever_blocks_were_searched_before(lag: int) -> None:
    hall = Hall(ME, address_of(OTHER))
    voter = Voter(hall)
    hall.final_number = hall.head_number
    assert await voter.governing.open_proposals() == []
    made = await voter.does(do="propose", parameter="cooldownSlots", value=24)
    await voter.does(do="vote", proposal=made["proposal"], support="for")
    expected = (await voter.listed())["proposals"]
    for final in range(max(0, made["block"] - lag), hall.head_number + 1):
        hall.final_number = final
        assert [await voter.governing.open_proposals() for _ in range(2)] == [expected] * 2


async def test_proposal_is_created_voted_on_and_listed() -> None:
    voter = Voter(Hall(ME, address_of(OTHER)))
    tried = await voter.does(do="propose", parameter="cooldown-slots", value=24, description="rest longer", look=True)
    assert tried["block"] is None
    assert voter.outbox.subjects() == ()
    made = await voter.does(do="propose", parameter="cooldown-slots", value=24, description="rest longer")
    assert made["proposal"] == tried["proposal"]
    assert [one["final"] for one in voter.said] == [False, False, False, True]
    begins = made["proposal"][:8]
    (listed,) = (await voter.listed())["proposals"]
    assert listed["proposal"] == made["proposal"]
    assert listed["change"] == {"parameter": "cooldownSlots", "value": 24}
    assert (listed["state"], listed["description"], listed["eligible"]) == ("active", "rest longer", 2)
    assert (listed["for"], listed["carries"], listed["may_vote"], listed["voted"]) == (0, False, True, False)
    assert listed["until_block"] == made["block"] - 1 + 2_160
    await voter.does(do="vote", proposal=begins, support="for")
    (listed,) = (await voter.listed())["proposals"]
    assert (listed["for"], listed["carries"], listed["voted"]) == (1, True, True)
    for wrong, why, args in (
        (CheckFailedError, "votes cannot be changed", {"do": "vote", "proposal": begins, "support": "against"}),
        (CheckFailedError, "executed now: voting is open until block", {"do": "execute", "proposal": begins}),
        (CheckFailedError, "one open proposal at a time", {"do": "propose", "parameter": "dMinPpm", "value": 50_000}),
        (
            UsageError,
            "cooldownSlots must be between 8 and 64, not 65",
            {"do": "propose", "parameter": "cooldownSlots", "value": 65},
        ),
        (UsageError, "there is no parameter 'slots'", {"do": "propose", "parameter": "slots", "value": 1}),
        (UsageError, "is listed twice", {"do": "propose", "signers": [ME.hex(), ME.hex(), "ab" * 20]}),
        (UsageError, "no proposal ID starts with 'ff00ff'", {"do": "vote", "proposal": "ff00ff", "support": "for"}),
        (UsageError, "for, against or abstain", {"do": "vote", "proposal": begins, "support": "yes"}),
    ):
        with pytest.raises(wrong, match=why):
            await voter.does(**args)


@pytest.mark.parametrize(
    ("rules_2_era", "parameter", "value", "reason"),
    [
        (None, "cooldownSlots", 24, "follows consensus rules 1.*network upgrade"),
        (5, "cooldownSlots", 24, "wait until rules 2 take effect in era 5"),
        (0, "payoutEpochHours", 168, "could pay a period twice"),
        (0, "maxChunkBytes", 2**23, "the recorder chooses"),
        (0, "policyTimeoutMs", 5_000, "only its owner and guests"),
        (0, "slotTimeoutMs", 1_000, "accepts 1000 to 10000, but this network needs 300 to 499"),
        (0, "dMinPpm", 1_000_000, "between 50000 and 999999"),
    ],
)
async def test_released_registry_accepts_values_without_effect_and_the_result_says_why(
    rules_2_era: int | None, parameter: str, value: int, reason: str
) -> None:
    voter = Voter(Hall(ME), rules_2_era)
    result = await voter.does(do="propose", parameter=parameter, value=value, look=True)
    assert re.search(reason, result["problem"])


async def test_released_registry_has_no_stabiliser() -> None:
    with pytest.raises(UsageError, match="contracts date from consensus rules 1"):
        await Voter(Hall(ME), 0).does(do="propose", parameter="stabiliserPpm", value=0)


def test_overview_shows_proposals_pending_values_and_fixed_parameters() -> None:
    """Uses an active proposal; its description is printed on one line."""
    change = {"parameter": "cooldownSlots", "value": 24}
    vote = {"for": 1, "against": 0, "abstain": 0, "eligible": 2, "carries": True, "may_vote": True, "voted": False}
    ends = {"state": "active", "until_block": 2_164, "until": 1_800_000_000_000}
    says = {
        "proposal": "ab" * 32,
        "proposer": "cd" * 20,
        "description": "rest\nlonger",
        "change": change,
        "problem": None,
    }
    limits = {"name": "cooldownSlots", "value": 16, "usual": 16, "low": 8, "high": 64, "in_force": 16, "fixed": None}
    limits |= {"pending": 32, "pending_era": 7, "pending_from": 1_800_000_000_000}
    unread = limits | dict.fromkeys(("in_force", "pending", "pending_from")) | {"name": "maxChunkBytes", "fixed": "why"}
    overview = {"eligible": 2, "may_vote": True, "account": "cd" * 20, "parameters": [limits, unread], "signers": []}
    lines = [*_format_overview({**overview, "proposals": [{**says, **vote, **ends}]}, {b"\xcd" * 20: "Bob"})]
    assert lines[2:7] == [
        "abababab  change cooldownSlots from 16 to 24: slots before a publisher can be elected again",
        "          “rest longer”",
        f"          by Bob ({format_address(bytes.fromhex('cd' * 20))})",
        "          voting is open until block 2164, 2027-01-15 08:00:00 UTC at the earliest; currently passing",
        "          1 for, 0 against, 0 abstain, of 2; you may vote",
    ]
    assert lines[9].split()[:5] == ["cooldownSlots", "16", "32", "8", "64"]
    assert lines[10].split()[:5] == ["maxChunkBytes", "–", "–", "–", "–"]
    assert lines[11:13] == [
        "cooldownSlots becomes 32 at the start of era 7, 2027-01-15 08:00:00 UTC.",
        "A vote cannot change maxChunkBytes: why.",
    ]
    assert "There are no proposals." in [*_format_overview({**overview, "proposals": []}, {})]


def test_change_arguments_are_parsed_in_any_form_or_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    asked: list[Mapping[str, Any]] = []
    monkeypatch.setattr(Home, "check", lambda _: None)
    monkeypatch.setattr(governance, "ask", lambda _home, _call, says, **_: asked.append(says) or {})

    def propose(*change: str) -> int:
        args = argparse.Namespace(change=list(change), why="", dry_run=True)
        return governance.propose(args, Home(Path("nowhere")), Console(out=io.StringIO()))

    for change in (("cooldownSlots", "24"), ("cooldownSlots=24",), ("cooldownSlots =", "24")):
        propose(*change)
    assert [(one["parameter"], one["value"]) for one in asked] == [("cooldownSlots", 24)] * 3
    propose("signers", "0x" + "ab" * 20, "CD" * 20 + ",", "ef" * 20)
    propose("signers", format_address(Address(b"\xab" * 20)), "CD" * 20, "ef" * 20)
    assert [one["signers"] for one in asked[-2:]] == [["ab" * 20, "cd" * 20, "ef" * 20]] * 2
    for wrong in (
        ("cooldownSlots",),
        ("cooldownSlots", "-1"),
        ("a", "9" * 5_000),
        ("signers", "ab" * 20),
        ("a", "1", "2"),
    ):
        with pytest.raises(UsageError, match="PARAMETER N"):
            propose(*wrong)
    with pytest.raises(UsageError, match="is not an account address"):
        propose("signers", "x", "y", "z")


def test_every_parameter_is_described_and_either_governed_or_fixed() -> None:
    keys = {key.rstrip(b"\0").decode() for key in World().ask("ParamRegistry", "keys")}
    assert keys | {STABILISER} == set(_DESCRIPTIONS) == {*parameter_ranges(MAINNET), *FIXED}


async def test_network_with_new_contracts_refuses_a_value_without_effect() -> None:
    hall = Hall(ME)
    hall.executor.spec = hall.executor.spec._replace(contracts=ContractSet.RULES_2)
    with pytest.raises(UsageError, match="dMinPpm must be between 50000 and 999999"):
        await Voter(hall).does(do="propose", parameter="dMinPpm", value=1_000_000, look=True)


async def test_refusals_give_the_times_of_a_proposal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(branches, "SPEC", SPEC._replace(contracts=ContractSet.DEVNET))
    hall = Hall(ME)
    voter = Voter(hall)
    made = await voter.does(do="propose", parameter="cooldownSlots", value=24)
    await voter.does(do="vote", proposal=made["proposal"], support="for")
    periods = await periods_of(hall.executor, hall.head)
    voting, timelock, execution = (made["block"] - 1 + end for end in accumulate(periods))

    async def refusal(height: int, **args: str) -> str:
        while hall.slot < height:  # every slot has a block
            hall.block()
        with pytest.raises(CheckFailedError) as refused:
            await voter.does(proposal=made["proposal"][:8], **args)
        return str(refused.value)

    def time_of(slots: int) -> str:
        """The voter's clock stands at slot 0."""
        return format_time(1_000 * (SPEC.began_s + 5 * slots))

    earliest = f"executed after block {timelock} ({time_of(timelock - voting + 1)} at the earliest)"
    assert f"if it passes, it can be {earliest}" in await refusal(voting - 1, do="execute")
    earliest = f"executed after block {timelock} ({time_of(1)} at the earliest)"
    assert earliest in await refusal(timelock - 1, do="execute")
    ended = f"voting ended with block {voting} ({time_of(voting)})"
    assert ended in await refusal(timelock, do="vote", support="against")
    assert f"expired after block {execution} ({time_of(execution)})" in await refusal(execution + 3, do="execute")
    assert (await voter.listed())["proposals"] == []


async def test_earlier_signers_are_known_as_far_as_the_blocks_reach(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(branches, "SPEC", SPEC._replace(contracts=ContractSet.DEVNET))
    hall = Hall(ME)
    voter, expected = Voter(hall), []
    periods = await periods_of(hall.executor, hall.head)
    for third in (3, 4):
        assert await elections(hall.executor, hall, hall.head, hall.head_number) == (expected, True)
        expected.append([bytes([number]) * 20 for number in (1, 2, third)])
        made = await voter.does(do="propose", signers=[signer.hex() for signer in expected[-1]])
        await voter.does(do="vote", proposal=made["proposal"], support="for")
        while hall.slot < made["block"] + periods.voting + periods.delay:
            hall.block()
        executed = await voter.does(do="execute", proposal=made["proposal"])
    assert await elections(hall.executor, hall, hall.head, 0) == (expected, True)
    assert await elections(hall.executor, hall, hall.head, executed["block"]) == (expected[1:], False)


async def test_new_voter_learns_why_it_cannot_vote_yet() -> None:
    hall = Hall(address_of(OTHER))
    change = calldata("Governance", "propose", *set_parameter("cooldownSlots", 24), "")
    nonce, _ = await hall.account_of(address_of(OTHER))
    hall.block(sign(OTHER, SPEC.chain_id, nonce, ADDRESSES["Governance"], change, 500_000))
    voter = Voter(hall)
    (listed,) = (await voter.listed())["proposals"]
    hall.participant.own = SimpleNamespace(node=hall.participant.next()[0].checkpoint.roster.admitted[0])
    with pytest.raises(CheckFailedError, match="is admitted, but its account is not eligible yet"):
        await voter.does(do="propose", parameter="cooldownSlots", value=24)
    hall.enrol([ME])
    with pytest.raises(CheckFailedError, match="eligible only after this proposal was made"):
        await voter.does(do="vote", proposal=listed["proposal"], support="for")


async def test_propose_reads_the_parameters_once_and_prints_the_cost(monkeypatch: pytest.MonkeyPatch) -> None:
    reads = AsyncMock(wraps=governance_api.parameters)
    monkeypatch.setattr(governance_api, "parameters", reads)
    hall = Hall(ME)
    hall.executor.spec = hall.executor.spec._replace(contracts=ContractSet.RULES_2)
    result = await Voter(hall).does(do="propose", parameter="cooldownSlots", value=24, look=True)
    assert reads.await_count == 1

    monkeypatch.setattr(Home, "check", lambda _: None)
    monkeypatch.setattr(governance, "ask", lambda *_, progress: progress(result) or result)
    args, out = argparse.Namespace(change=["cooldownSlots", "24"], why="", dry_run=True), io.StringIO()
    governance.propose(args, Home(Path("nowhere")), Console(out=out))
    assert re.match(
        rf"Submitting proposal {result['proposal'][:8]} costs at most [\d.e-]+ coins, paid by", out.getvalue()
    )


async def test_node_without_older_blocks_says_so_and_still_votes() -> None:
    hall = Hall(ME, address_of(OTHER))
    voter = Voter(hall)
    proposal = (await voter.does(do="propose", parameter="cooldownSlots", value=24))["proposal"]
    hall.evm._rows.commit([(number_key(1), None)])
    await voter.does(do="vote", proposal=proposal, support="for")
    lines = [*_format_overview(await voter.listed(), {})]
    assert "This node's chain starts at block 2: earlier proposals are not listed." in lines
