"""Governance: a proposal with quorum and majority executes once, after its delay, and nothing else ever executes."""

from collections import Counter
from collections.abc import Sequence
from enum import IntEnum
from random import Random
from typing import Any, Final, NamedTuple

import pytest
from eth_abi.abi import encode
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.ids import keccak256
from node.chain.execution.genesis import ADDRESSES
from tests.contracts.world import ACCOUNTS, Account, CallResult, ContractEvent, Reverted, World, encoded
from tests.examples import examples

pytestmark = pytest.mark.component

VOTING, DELAY, EXECUTION = 2_160, 1_440, 10_080
AGAINST, FOR, ABSTAIN = range(3)
ANYBODY, *NODES = ACCOUNTS
KEY: Final = b"cooldownSlots".ljust(32, b"\0")
DEFAULT_COOLDOWN: Final = 16
PARAMS, SIGNERS = ADDRESSES["ParamRegistry"], ADDRESSES["SignerRegistry"]
THREE: Final = [one.address for one in NODES[:3]]


class State(IntEnum):
    ACTIVE, DEFEATED, LOCKED, READY, EXECUTED, EXPIRED = range(6)


class Call(NamedTuple):
    """A proposed call and its description."""

    target: bytes
    data: bytes
    description: str = "because"

    def by(self, proposer: Account) -> tuple[bytes, bytes, bytes, bytes]:
        """Return the arguments for `execute` and `idOf`."""
        return self.target, self.data, proposer.address, keccak256(self.description.encode())


def setting(value: int) -> Call:
    return Call(PARAMS, encoded("ParamRegistry", "set", KEY, value))


def rotating(three: Sequence[bytes]) -> Call:
    return Call(SIGNERS, encoded("SignerRegistry", "rotate", three))


def proposal_id(call: Call, proposer: Account) -> bytes:
    return keccak256(encode(["address", "bytes", "address", "bytes32"], call.by(proposer)))


def elect(world: World, nodes: Sequence[Account], eligible: bool = True) -> None:
    accounts = [node.address for node in nodes]
    world.act("EligibilityManager", "WorkCreditsOracle", "setEligible", accounts, [eligible] * len(nodes))


def with_voters(count: int) -> World:
    world = World()
    elect(world, NODES[:count])
    world.pass_blocks()
    return world


@pytest.fixture
def world() -> World:
    return with_voters(5)


def propose(world: World, proposer: Account, call: Call) -> bytes:
    done = world.send(proposer, "Governance", "propose", *call)
    assert done.returned == (proposal_id(call, proposer),)
    return proposal_id(call, proposer)


def vote(world: World, proposal: bytes, support: int, *voters: Account) -> None:
    for voter in voters:
        world.send(voter, "Governance", "vote", proposal, support)


def execute(world: World, proposer: Account, call: Call) -> CallResult:
    return world.send(ANYBODY, "Governance", "execute", *call.by(proposer))


def state(world: World, proposal: bytes) -> State:
    return State(world.ask("Governance", "state", proposal))


def cooldown(world: World) -> int:
    value: int = world.ask("ParamRegistry", "get", KEY)
    return value


# ------------------------------------------------------------------ proposal lifecycle


def test_passed_proposal_is_executable_once_by_anyone_after_delay(world: World) -> None:
    call, proposer = setting(20), NODES[0]
    proposal, who = proposal_id(call, proposer), "0x" + proposer.address.hex()
    made = world.send(proposer, "Governance", "propose", *call)
    said = {"proposal": proposal, "proposer": who, "target": "0x" + PARAMS.hex(), "data": call.data}
    snapshot = world.block - 1
    assert made.events == (ContractEvent("ProposalMade", said | {"description": "because", "snapshot": snapshot}),)
    assert world.ask("Governance", "idOf", *call.by(proposer)) == proposal
    cast = world.send(NODES[1], "Governance", "vote", proposal, FOR)  # in the same block
    voter = "0x" + NODES[1].address.hex()
    assert cast.events == (ContractEvent("VoteCast", {"proposal": proposal, "voter": voter, "support": FOR}),)
    world.pass_blocks(VOTING - 1)  # the last block of the voting period
    vote(world, proposal, AGAINST, NODES[2])
    vote(world, proposal, FOR, NODES[3])
    vote(world, proposal, ABSTAIN, NODES[4])
    assert world.ask("Governance", "tallyOf", proposal) == (snapshot, 1, 2, 1)
    for passed, now in ((0, State.ACTIVE), (1, State.LOCKED), (DELAY - 1, State.LOCKED), (1, State.READY)):
        world.pass_blocks(passed) if passed else None
        assert state(world, proposal) == now
        if now != State.READY:
            assert world.refusal(ANYBODY, "Governance", "execute", *call.by(proposer)) == ("NotReady", (proposal, now))
        if now != State.ACTIVE:
            assert world.refusal(proposer, "Governance", "vote", proposal, FOR) == ("NotActive", (proposal, now))
    assert cooldown(world) == DEFAULT_COOLDOWN
    done = execute(world, proposer, call)
    assert done.events == (
        ContractEvent("ParamSet", {"key": KEY, "before": DEFAULT_COOLDOWN, "value": 20}),
        ContractEvent("ProposalExecuted", {"proposal": proposal}),
    )
    for passed in (1, VOTING + DELAY + EXECUTION):
        assert cooldown(world) == 20
        assert state(world, proposal) == State.EXECUTED
        refused = world.refusal(ANYBODY, "Governance", "execute", *call.by(proposer))
        assert refused == ("NotReady", (proposal, State.EXECUTED))
        world.pass_blocks(passed)


def test_periods_are_three_two_and_fourteen_days_at_120_s_blocks(world: World) -> None:
    days = [world.ask("Governance", name) * 120 / 86_400 for name in ("VOTING", "DELAY", "EXECUTION")]
    assert days == [3, 2, 14]


def test_signers_are_rotated_by_vote(world: World) -> None:
    call = rotating(THREE)
    vote(world, propose(world, NODES[4], call), FOR, *NODES[:3])
    world.pass_blocks(VOTING + DELAY)
    execute(world, NODES[4], call)
    assert world.ask("SignerRegistry", "signers") == tuple("0x" + one.hex() for one in THREE)


def test_unexecuted_proposal_expires_after_fourteen_days(world: World) -> None:
    last, late = setting(20), setting(21)
    for proposer, call in ((NODES[0], last), (NODES[1], late)):
        vote(world, propose(world, proposer, call), FOR, *NODES[:3])
    world.pass_blocks(VOTING + DELAY + EXECUTION - 1)
    execute(world, NODES[0], last)
    world.pass_blocks()
    proposal = proposal_id(late, NODES[1])
    for passed in (1, 100_000):
        refused = world.refusal(ANYBODY, "Governance", "execute", *late.by(NODES[1]))
        assert refused == ("NotReady", (proposal, State.EXPIRED))
        world.pass_blocks(passed)
    assert cooldown(world) == 20


def test_proposal_reverted_by_target_stays_ready_until_it_expires(world: World) -> None:
    calls = {
        "OutOfBounds": setting(65),
        "UnknownKey": Call(PARAMS, encoded("ParamRegistry", "set", b"gasLimit".ljust(32, b"\0"), 1)),
        "SignerTwice": rotating([THREE[0], THREE[1], THREE[0]]),
        "NoSigner": rotating([THREE[0], bytes(20), THREE[1]]),
    }
    for proposer, call in zip(NODES[:4], calls.values(), strict=True):
        vote(world, propose(world, proposer, call), FOR, *NODES[:3])
    world.pass_blocks(VOTING + DELAY)
    for proposer, (error, call) in zip(NODES[:4], calls.items(), strict=True):
        for _ in range(2):
            assert world.refusal(ANYBODY, "Governance", "execute", *call.by(proposer))[0] == error
        assert state(world, proposal_id(call, proposer)) == State.READY
    world.pass_blocks(EXECUTION)
    assert state(world, proposal_id(calls["OutOfBounds"], NODES[0])) == State.EXPIRED


# ------------------------------------------------------------------ access control


def test_proposing_and_voting_require_eligibility_at_snapshot_block(world: World) -> None:
    late, gone = NODES[5], NODES[0]
    elect(world, [late])
    elect(world, [gone], eligible=False)
    for who in (late, ANYBODY):
        refused = world.refusal(who, "Governance", "propose", *setting(20))
        assert refused == ("NotEligible", ("0x" + who.address.hex(),))
    proposal = propose(world, gone, setting(20))
    world.pass_blocks(10)
    for who in (late, ANYBODY):
        refused = world.refusal(who, "Governance", "vote", proposal, FOR)
        assert refused == ("NotEligible", ("0x" + who.address.hex(),))
    vote(world, proposal, FOR, gone)
    assert world.refusal(gone, "Governance", "propose", *setting(20))[0] == "NotEligible"
    propose(world, late, setting(20))


def test_voter_votes_once_with_one_of_three_options(world: World) -> None:
    proposal = propose(world, NODES[0], setting(20))
    for voter, support in ((NODES[0], FOR), (NODES[1], AGAINST), (NODES[2], ABSTAIN)):
        assert not world.ask("Governance", "hasVoted", proposal, voter.address)
        vote(world, proposal, support, voter)
        assert world.ask("Governance", "hasVoted", proposal, voter.address)
        for again in (AGAINST, FOR, ABSTAIN):
            refused = world.refusal(voter, "Governance", "vote", proposal, again)
            assert refused == ("VotedAlready", (proposal, "0x" + voter.address.hex()))
    for nothing in (3, 255):
        assert world.refusal(NODES[3], "Governance", "vote", proposal, nothing) == ("unknown", (b"",))
    assert world.ask("Governance", "tallyOf", proposal)[1:] == (1, 1, 1)


@pytest.mark.parametrize(
    "call",
    [
        Call(PARAMS, b""),
        Call(PARAMS, setting(20).data[:3]),
        Call(PARAMS, setting(20).data[:4]),
        Call(PARAMS, setting(20).data[:-1]),
        Call(PARAMS, setting(20).data + b"\0"),
        Call(PARAMS, encoded("ParamRegistry", "get", KEY) + bytes(32)),
        Call(SIGNERS, rotating(THREE).data[:-1]),
        Call(SIGNERS, rotating(THREE).data + bytes(32)),
        Call(SIGNERS, encoded("SignerRegistry", "isSigner", THREE[0]) + bytes(64)),
        *(Call(address, setting(20).data) for address in ADDRESSES.values() if address != PARAMS),
        *(Call(address, rotating(THREE).data) for address in ADDRESSES.values() if address != SIGNERS),
        Call(ADDRESSES["LucidToken"], encoded("LucidToken", "mint", THREE[0], 1)),
        Call(NODES[0].address, b""),
        Call(bytes(20), setting(20).data),
    ],
)
def test_call_outside_allowlist_cannot_be_proposed(world: World, call: Call) -> None:
    assert world.refusal(NODES[0], "Governance", "propose", *call) == ("NotAllowed", ("0x" + call.target.hex(),))


def test_account_has_at_most_one_active_proposal(world: World) -> None:
    first, other = setting(20), setting(21)
    proposal = propose(world, NODES[0], first)
    propose(world, NODES[1], first)  # the same call from another account is a separate proposal
    for call in (first, other):
        assert world.refusal(NODES[0], "Governance", "propose", *call) == ("OpenAlready", (proposal,))
    world.pass_blocks(VOTING - 1)
    assert world.refusal(NODES[0], "Governance", "propose", *other) == ("OpenAlready", (proposal,))
    world.pass_blocks()
    assert state(world, proposal) == State.DEFEATED
    assert world.refusal(NODES[0], "Governance", "propose", *first) == ("ProposalExists", (proposal,))
    propose(world, NODES[0], first._replace(description="because, again"))


def test_calls_for_unknown_proposal_revert(world: World) -> None:
    call, proposer = setting(20), NODES[0]
    vote(world, propose(world, proposer, call), FOR, *NODES[:5])
    world.pass_blocks(VOTING + DELAY)
    target, data, who, why = call.by(proposer)
    for other in (
        (SIGNERS, data, who, why),
        (target, setting(21).data, who, why),
        (target, data + b"\0", who, why),
        (target, data, NODES[1].address, why),
        (target, data, who, bytes(32)),
    ):
        assert world.refusal(ANYBODY, "Governance", "execute", *other)[0] == "ProposalUnknown"
    unknown = bytes(32)
    assert world.refusal(NODES[0], "Governance", "vote", unknown, FOR) == ("ProposalUnknown", (unknown,))
    for view in ("state", "tallyOf"):
        with pytest.raises(Reverted, match="ProposalUnknown"):
            world.ask("Governance", view, unknown)
    execute(world, proposer, call)


# ------------------------------------------------------------------ quorum and majority


@pytest.mark.parametrize(
    ("eligible", "against", "in_favour", "abstaining", "carried"),
    [
        (1, 0, 1, 0, True),
        (1, 0, 0, 0, False),
        (1, 0, 0, 1, False),
        (2, 0, 1, 0, True),
        (2, 1, 1, 0, False),
        (3, 0, 1, 0, False),  # exactly one third is not a quorum
        (3, 0, 1, 1, True),
        (3, 1, 2, 0, True),
        (3, 2, 1, 0, False),
        (6, 0, 2, 0, False),
        (6, 0, 3, 0, True),
        (6, 0, 1, 2, True),
        (6, 1, 1, 2, False),
        (6, 4, 2, 0, False),
        (6, 2, 2, 2, False),
        (6, 2, 3, 1, True),
        (7, 1, 2, 0, False),  # votes against do not count towards the quorum
        (7, 2, 3, 0, True),
        (7, 0, 2, 1, True),
    ],
)
def test_proposal_needs_quorum_above_a_third_and_majority(
    eligible: int, against: int, in_favour: int, abstaining: int, carried: bool
) -> None:
    world = with_voters(eligible)
    proposal = propose(world, NODES[0], setting(20))
    supports = [AGAINST] * against + [FOR] * in_favour + [ABSTAIN] * abstaining
    for voter, support in zip(NODES, supports, strict=False):
        vote(world, proposal, support, voter)
    elect(world, NODES, eligible=False)  # later eligibility changes have no effect
    world.pass_blocks(VOTING)
    assert state(world, proposal) == (State.LOCKED if carried else State.DEFEATED)
    world.pass_blocks(DELAY)
    refused = ("NotReady", (proposal, State.DEFEATED))
    if carried:
        execute(world, NODES[0], setting(20))
    else:
        assert world.refusal(ANYBODY, "Governance", "execute", *setting(20).by(NODES[0])) == refused
    assert cooldown(world) == (20 if carried else DEFAULT_COOLDOWN)


# ------------------------------------------------------------------ model-based tests


class Ballot(NamedTuple):
    """A proposal in the reference model."""

    call: Call
    proposer: int
    began: int
    roll: frozenset[int]
    """The nodes that were eligible in the preceding block."""
    given: dict[int, int]


class Model:
    """A Python model of the governance rules that applies each operation to the contract too and compares the
    results.
    """

    def __init__(self) -> None:
        self.world = World()
        self.eligible: frozenset[int] = frozenset()
        self.before: frozenset[int] = frozenset()
        """The nodes that were eligible in the previous block."""
        self.ballots: list[Ballot] = []
        self.done: list[int] = []
        self.value = DEFAULT_COOLDOWN

    def state(self, one: Ballot) -> State:
        passed = self.world.block - one.began + 1
        if self.ballots.index(one) in self.done:
            return State.EXECUTED
        if passed <= VOTING:
            return State.ACTIVE
        count = [list(one.given.values()).count(support) for support in range(3)]
        if count[FOR] <= count[AGAINST] or (count[FOR] + count[ABSTAIN]) * 3 <= len(one.roll):
            return State.DEFEATED
        if passed <= VOTING + DELAY:
            return State.LOCKED
        return State.READY if passed <= VOTING + DELAY + EXECUTION else State.EXPIRED

    def tried(self, who: Account, function: str, *said: Any) -> bool:
        try:
            self.world.send(who, "Governance", function, *said)
        except Reverted:
            return False
        return True

    def pass_blocks(self, count: int) -> None:
        self.world.pass_blocks(count)
        self.before = self.eligible

    def elect(self, node: int) -> None:
        is_new = node not in self.eligible
        elect(self.world, [NODES[node]], eligible=is_new)
        self.eligible ^= {node}

    def propose(self, node: int, value: int) -> None:
        call = setting(value)._replace(description=f"number {len(self.ballots)}")
        is_open = any(one.proposer == node and self.state(one) == State.ACTIVE for one in self.ballots)
        may = node in self.before and not is_open
        assert self.tried(NODES[node], "propose", *call) == may
        if may:
            self.ballots.append(Ballot(call, node, self.world.block, self.before, {}))

    def vote(self, node: int, which: int, support: int) -> None:
        one = self.ballots[which]
        may = self.state(one) == State.ACTIVE and node in one.roll and node not in one.given
        assert self.tried(NODES[node], "vote", proposal_id(one.call, NODES[one.proposer]), support) == may
        if may:
            one.given[node] = support

    def execute(self, which: int) -> None:
        one = self.ballots[which]
        may = self.state(one) == State.READY
        assert self.tried(ANYBODY, "execute", *one.call.by(NODES[one.proposer])) == may
        if may:
            self.done.append(which)
            self.value = int.from_bytes(one.call.data[-32:], "big")

    def check(self) -> None:
        assert cooldown(self.world) == self.value
        for one in self.ballots:
            proposal = proposal_id(one.call, NODES[one.proposer])
            assert state(self.world, proposal) == self.state(one)
            given = list(one.given.values())
            count = tuple(given.count(support) for support in range(3))
            assert self.world.ask("Governance", "tallyOf", proposal) == (one.began - 1, *count)


PASSING: Final = st.sampled_from([1, VOTING - 1, VOTING, DELAY - 1, DELAY, VOTING + DELAY, EXECUTION - 1, EXECUTION])
GIVEN: Final = st.tuples(st.integers(0, 4), st.sampled_from([FOR, FOR, FOR, ABSTAIN, AGAINST]))


@given(st.data())
@settings(max_examples=examples(100))
def test_random_operations_match_model(data: st.DataObject) -> None:
    """Execution needs quorum, majority and delay, and happens once; votes count once; one proposal is active at a
    time.
    """
    model = Model()
    for node in range(data.draw(st.integers(1, 4))):
        model.elect(node)
    model.pass_blocks(1)
    for _ in range(data.draw(st.integers(1, 4))):
        for node in data.draw(st.lists(st.integers(0, 4), min_size=1, max_size=3)):
            model.propose(node, data.draw(st.integers(8, 64)))
        which = st.integers(0, max(0, len(model.ballots) - 1))
        for passed in data.draw(st.lists(PASSING, min_size=1, max_size=3)):
            for node, support in data.draw(st.lists(GIVEN, max_size=6)) if model.ballots else ():
                model.vote(node, data.draw(which), support)
            for node in data.draw(st.lists(st.integers(0, 4), max_size=2)):
                model.elect(node)
            model.pass_blocks(passed)
            for _ in range(min(2, len(model.ballots))):
                model.execute(data.draw(which))
            model.check()


def random_walk(seed: int, steps: int) -> Counter[tuple[str, State]]:
    """Run a random walk whose time steps hit the period boundaries; count the attempts by move and proposal state."""
    model, rng, tried = Model(), Random(seed), Counter[tuple[str, State]]()
    for node in rng.sample(range(5), rng.randint(2, 5)):
        model.elect(node)
    model.pass_blocks(1)
    for _ in range(steps):
        move = rng.choices(("elect", "propose", "vote", "execute", "pass"), (3, 2, 24, 8, 4))[0]
        if move == "elect" and len(model.eligible) > 2:
            model.elect(rng.randrange(5))
        elif move == "propose":
            model.propose(rng.randrange(5), rng.randint(8, 64))
        elif move == "pass":
            model.pass_blocks(rng.choice((1, 1, VOTING - 1, VOTING, DELAY - 1, DELAY, EXECUTION - 1, EXECUTION)))
            model.check()  # checks the cumulative state; each move asserts its own validity
        elif model.ballots and move in ("vote", "execute"):
            which = rng.randrange(max(0, len(model.ballots) - 3), len(model.ballots))
            tried[move, model.state(model.ballots[which])] += 1
            if move == "vote":
                model.vote(rng.randrange(6), which, rng.choice((FOR, FOR, FOR, ABSTAIN, AGAINST)))
            else:
                model.execute(which)
    model.check()
    return tried


def test_long_random_walks_match_model_and_cover_every_state() -> None:
    """Fixed seeds allow asserting the coverage, because a walk that stops reaching a state no longer tests it."""
    tried = sum((random_walk(seed, 150) for seed in (0, 2, 4, 5, 6)), Counter[tuple[str, State]]())
    assert min(tried[move, state] for move in ("vote", "execute") for state in State) >= 3
