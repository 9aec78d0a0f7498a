"""What nodes vote on, as the contracts have it: parameters with their bounds, signers, proposals; and why a call is refused.

    ProposalMade ── `read_proposal` ──→ Proposal ── `change_of` ──→ a parameter's new value, or new signers

Source: contracts/src/Governance.sol, ParamRegistry.sol, SignerRegistry.sol.
"""

import json
from collections.abc import Mapping, Sequence
from enum import IntEnum
from typing import Any, Final, NamedTuple, Protocol

from eth_abi.abi import decode

from consensus.ids import Address, Digest, keccak256
from node.chain.contract_calls import calldata, topic
from node.chain.execution.genesis import PLACES, artefact
from node.chain.execution.view import Called
from node.chain.execution.worker_protocol import number_of
from node.exits import UnavailableError

VOTING: Final = 2_160
DELAY: Final = 1_440
EXECUTION: Final = 10_080
"""In blocks, as Governance.sol has them."""


class ProposalState(IntEnum):
    """Where a proposal stands, as Governance.sol numbers it."""

    ACTIVE = 0
    DEFEATED = 1
    LOCKED = 2
    READY = 3
    EXECUTED = 4
    EXPIRED = 5


class Support(IntEnum):
    """A vote, as Governance.sol numbers it."""

    AGAINST = 0
    FOR = 1
    ABSTAIN = 2


class Proposal(NamedTuple):
    """A call that somebody proposed."""

    name: Digest
    proposer: Address
    target: Address
    data: bytes
    description: bytes
    """As its proposer wrote it; nothing made sure that it is text."""
    snapshot: int
    """The block whose eligible accounts have a vote."""


class BallotCount(NamedTuple):
    """How a proposal stands."""

    state: ProposalState
    against: int
    in_favour: int
    abstaining: int
    has_voted: bool

    def carries(self, eligible: int) -> bool:
        """Whether the votes that were given carry it: the rule of Governance.sol."""
        return 3 * (self.in_favour + self.abstaining) > eligible and self.in_favour > self.against


class ContractViews(Protocol):
    """An executor, as far as it is asked here."""

    async def calls(self, name: Digest, to: Address, datas: Sequence[bytes]) -> list[bytes | None]:
        """What a contract answers after a payload to each of some calls."""


class LogSource(Protocol):
    """The chain, as far as it is asked here."""

    async def rpc(self, method: str, params: str) -> list[Any]:
        """What Ethereum's JSON-RPC answers."""


# ------------------------------------------------------------------ what can be changed


def set_parameter(name: str, value: int) -> tuple[Address, bytes]:
    """The call that gives a parameter a value."""
    return PLACES["ParamRegistry"], calldata("ParamRegistry", "set", name.encode(), value)


def rotate_signers(signers: Sequence[Address]) -> tuple[Address, bytes]:
    """The call that names who signs payouts."""
    return PLACES["SignerRegistry"], calldata("SignerRegistry", "rotate", list(signers))


def change_of(target: Address, data: bytes) -> Mapping[str, Any]:
    """What a proposed call changes: a parameter and its value, or the signers."""
    if target == PLACES["ParamRegistry"]:
        key, value = decode(["bytes32", "uint256"], data[4:])
        return {"parameter": _word(key), "value": value}
    (signers,) = decode(["address[3]"], data[4:])
    return {"signers": list(signers)}


async def parameters(views: ContractViews, head: Digest) -> list[Mapping[str, Any]]:
    """Every parameter with its value, the usual one and its bounds."""
    place = PLACES["ParamRegistry"]
    (listed,) = await views.calls(head, place, [calldata("ParamRegistry", "keys")])
    (keys,) = decode(["bytes32[8]"], listed or b"")
    values = await views.calls(head, place, [calldata("ParamRegistry", "get", key) for key in keys])
    bounds = await views.calls(head, place, [calldata("ParamRegistry", "boundsOf", key) for key in keys])
    made: list[Mapping[str, Any]] = []
    for key, value, of in zip(keys, values, bounds, strict=True):
        usual, low, high = decode(["uint256"] * 3, of or b"")
        made.append({"name": _word(key), "value": number_of(value or b""), "usual": usual, "low": low, "high": high})
    return made


async def signers_of(views: ContractViews, head: Digest) -> list[Address]:
    """Who signs payouts; none as long as no vote has named any."""
    (found,) = await views.calls(head, PLACES["SignerRegistry"], [calldata("SignerRegistry", "signers")])
    (signers,) = decode(["address[3]"], found or b"")
    return [Address(bytes.fromhex(one[2:])) for one in signers if int(one, 16)]


async def voters(views: ContractViews, head: Digest, snapshot: int, account: Address) -> tuple[int, bool]:
    """How many may vote on what is proposed with a snapshot, and whether an account may; 0 and no for a block ahead."""
    asked = [
        calldata("EligibilityManager", "getPastTotalSupply", snapshot),
        calldata("EligibilityManager", "getPastVotes", account, snapshot),
    ]
    total, own = await views.calls(head, PLACES["EligibilityManager"], asked)
    return number_of(total or b""), number_of(own or b"") != 0


# ------------------------------------------------------------------ proposals


async def proposals(chain: LogSource, height: int) -> list[Proposal]:
    """All that can still be voted on or executed, or could until lately, the oldest first."""
    first = max(0, height - VOTING - DELAY - EXECUTION)
    wanted = {
        "address": "0x" + PLACES["Governance"].hex(),
        "topics": ["0x" + topic("Governance", "ProposalMade").hex()],
        "fromBlock": hex(first),
    }
    code, found, *_ = await chain.rpc("eth_getLogs", json.dumps([wanted]))
    if code:
        raise UnavailableError(f"the chain does not tell its proposals: {found}")
    return [
        read_proposal([bytes.fromhex(word[2:]) for word in log["topics"]], bytes.fromhex(log["data"][2:]))
        for log in json.loads(found)
    ]


def read_proposal(topics: Sequence[bytes], data: bytes) -> Proposal:
    """The proposal that Governance.ProposalMade tells of."""
    target, call, description, snapshot = decode(["address", "bytes", "bytes", "uint256"], data)
    place = Address(bytes.fromhex(target[2:]))
    return Proposal(Digest(topics[1]), Address(topics[2][12:]), place, call, description, snapshot)


async def tallies(views: ContractViews, head: Digest, voted: Sequence[Proposal], account: Address) -> list[BallotCount]:
    """How each proposal stands, and whether an account has voted."""
    asked = [
        calldata("Governance", function, one.name, *said)
        for one in voted
        for function, said in (("state", ()), ("tallyOf", ()), ("hasVoted", (account,)))
    ]
    found = iter(await views.calls(head, PLACES["Governance"], asked))
    made = []
    for state, tally, has in zip(found, found, found, strict=True):
        _, against, in_favour, abstaining = decode(["uint256"] * 4, tally or b"")
        where = ProposalState(number_of(state or b""))
        made.append(BallotCount(where, against, in_favour, abstaining, number_of(has or b"") != 0))
    return made


async def proposal_id(views: ContractViews, head: Digest, one: Proposal) -> Digest:
    """What a proposal will be known by."""
    (found,) = await views.calls(head, PLACES["Governance"], [calldata("Governance", "idOf", *_parts(one))])
    return Digest(found or b"")


def execution_of(one: Proposal) -> bytes:
    """The call that does what was voted for."""
    return calldata("Governance", "execute", *_parts(one))


def _parts(one: Proposal) -> tuple[Address, bytes, Address, bytes]:
    """All that is voted on, and who proposed it."""
    return one.target, one.data, one.proposer, keccak256(one.description)


# ------------------------------------------------------------------ refusals


def refusal(made: Called) -> tuple[str, tuple[Any, ...]]:
    """The error with which one of the contracts refused a call, and what it says; ("", ()) for another one."""
    for contract in ("Governance", "ParamRegistry", "SignerRegistry"):
        for one in (artefact(contract) or {"abi": ()})["abi"]:
            types = [part["type"] for part in one.get("inputs", ())]
            if (
                one["type"] == "error"
                and keccak256(f"{one['name']}({','.join(types)})".encode())[:4] == made.output[:4]
            ):
                return one["name"], decode(types, made.output[4:])
    return "", ()


def _word(key: bytes) -> str:
    return key.rstrip(b"\0").decode(errors="replace")
