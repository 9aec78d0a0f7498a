"""A publisher submits only the missing consensus credits and voters to the contracts, once each."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

import pytest
import trio

from consensus.blocks.payload import PayloadAttributes, facts_of, payload_attributes
from consensus.blocks.state import State
from consensus.ids import Address, Digest
from consensus.members.registry import registry_of
from consensus.members.tally import Credit, EpochCredits, Tally
from consensus.rewards.electorate import Electorate
from node.chain import oracle_updates
from node.chain.contract_calls import Order, calldata
from node.chain.execution.genesis import ADDRESSES
from node.chain.execution.worker_protocol import number_of
from tests.consensus.worlds import named
from tests.node.chain.reward_chain import ACCOUNTS, SPEC, RewardChain

pytestmark = pytest.mark.component


class InProcessExecutor:
    """An executor that calls an engine in process."""

    def __init__(self, cluster: RewardChain) -> None:
        self._cluster, self.spec = cluster, SPEC

    async def calls(self, name: Digest, to: Address, datas: Sequence[bytes]) -> list[bytes | None]:
        outputs: list[bytes | None] = self._cluster.engine.verbs["calls"](name, to, list(datas))
        return outputs


class OracleChain(RewardChain):
    """A `RewardChain` whose credits and voters are set by the test."""

    def __init__(self) -> None:
        super().__init__()
        self.epoch = 3
        self.voters: Mapping[Address, bool] = {}

    def knowing(self) -> State:
        entries = sorted((bytes(node), Credit(50, 0)) for node in self.builder.nodes)
        checkpoint = replace(
            self.state.checkpoint,
            tally=Tally((EpochCredits.of(self.epoch, entries),), {}),
            electorate=Electorate((), frozenset(), self.voters),
        )
        return replace(self.state, recent=(checkpoint,), names=self.state.names[-1:])

    def shown(self, slot: int) -> list[Order]:
        """Return the publisher's oracle updates for a slot and execute a block with them."""
        self.state = self.knowing()
        at = self.builder.at(self.state, slot)
        at = replace(at, recent=(*at.recent[:-1], self.state.checkpoint))
        entity = self.builder.nodes[0]
        terms: PayloadAttributes = payload_attributes(at, slot, entity)
        orders: list[Order] = trio.run(oracle_updates.orders, InProcessExecutor(self), terms, at)
        sent = [self.signed(1, order) for order in orders]
        name, payload = self.engine.verbs["build"](encode_attributes(terms), sent)
        self.engine.verbs["judge"](encode_attributes(terms), name, payload)
        self.state = replace(self.state, payload=Digest(name), payout=None, slot=slot)
        assert terms.root != bytes(32)
        assert facts_of(at).credits.number == self.epoch
        return orders

    def asked(self, contract: str, function: str, argument: Any) -> int:
        (output,) = self.engine.verbs["calls"](
            self.state.payload, ADDRESSES[contract], [calldata(contract, function, argument)]
        )
        return number_of(output)


def encode_attributes(terms: PayloadAttributes) -> list[Any]:
    return list(terms)


def call_names(orders: list[Order]) -> list[str]:
    selectors = {calldata("WorkCreditsOracle", "commit", 0, bytes(32), 0, 0, [bytes(32)] * 2)[:4]: "commit"}
    return [selectors.get(one.data[:4], "enrol") for one in orders]


def test_epoch_credits_are_committed_once() -> None:
    hall = OracleChain()
    assert call_names(hall.shown(1)) == ["commit"]
    assert hall.asked("WorkCreditsOracle", "creditsRoot", 3) == number_of(facts_of(hall.knowing()).credits.root)
    assert hall.shown(2) == []
    hall.epoch = 4
    assert call_names(hall.shown(3)) == ["commit"]


def test_voters_are_enrolled_or_removed_once_per_era(monkeypatch: pytest.MonkeyPatch) -> None:
    hall = OracleChain()
    hall.shown(1)
    hall.voters = dict.fromkeys(ACCOUNTS[:4], True) | {ACCOUNTS[5]: False}
    monkeypatch.setattr(oracle_updates, "ENROLLED_MOST", 3)
    assert call_names(hall.shown(2)) == ["enrol"]
    assert call_names(hall.shown(3)) == ["enrol"]
    assert hall.shown(4) == []
    assert [hall.asked("EligibilityManager", "getVotes", one) for one in ACCOUNTS] == [1, 1, 1, 1, 0, 0]
    hall.voters = {**hall.voters, ACCOUNTS[1]: False}
    assert hall.shown(5) == []  # the account was already updated in this era
    registry = hall.state.checkpoint.registry
    later = registry_of(1, registry.members.values(), {})
    hall.state = replace(hall.state, recent=(replace(hall.state.checkpoint, registry=later),))
    assert call_names(hall.shown(6)) == ["enrol"]
    assert [hall.asked("EligibilityManager", "getVotes", one) for one in ACCOUNTS] == [1, 0, 1, 1, 0, 0]


def test_large_voter_list_is_spread_over_slots(monkeypatch: pytest.MonkeyPatch) -> None:
    hall = OracleChain()
    hall.shown(1)
    hall.voters = {Address(named(number)[-20:]): True for number in range(1, 11)}
    monkeypatch.setattr(oracle_updates, "VOTERS_PER_SLOT_MAX", 4)
    for slot in range(2, 7):
        hall.shown(slot)
    assert [hall.asked("EligibilityManager", "getVotes", one) for one in hall.voters] == [1] * 10
