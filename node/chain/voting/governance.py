"""Access to the governance contracts: parameters and their bounds, signers, proposals and revert reasons.

    ProposalMade ── `read_proposal` ──→ Proposal ── `change_of` ──→ a parameter's new value, or new signers

Source: contracts/src/Governance.sol, ParamRegistry.sol, SignerRegistry.sol.
"""

import json
from collections.abc import Sequence
from enum import IntEnum
from typing import Any, NamedTuple, Protocol, TypedDict

from consensus.ids import Address, Digest, keccak256
from node.chain.contract_calls import calldata, topic
from node.chain.execution.genesis import ADDRESSES, artefact
from node.chain.execution.view import ContractCallResult
from node.chain.execution.worker_protocol import number_of
from node.chain.voting.governance_calls import ProposedChange
from node.ethereum.abi import decode
from node.exits import UnavailableError


class Periods(NamedTuple):
    """The voting, timelock and execution periods of a network's governance contract, in blocks."""

    voting: int
    delay: int
    execution: int


class ProposalState(IntEnum):
    """A proposal's state, numbered as in Governance.sol."""

    ACTIVE = 0
    DEFEATED = 1
    LOCKED = 2
    READY = 3
    EXECUTED = 4
    EXPIRED = 5


class Support(IntEnum):
    """A vote, numbered as in Governance.sol."""

    AGAINST = 0
    FOR = 1
    ABSTAIN = 2


class Proposal(NamedTuple):
    """A proposed contract call."""

    name: Digest
    proposer: Address
    target: Address
    data: bytes
    description: bytes
    """The proposer's raw bytes, which need not be valid text."""
    snapshot: int
    """The block whose eligible accounts may vote."""


class BallotCount(NamedTuple):
    """A proposal's state and tally."""

    state: ProposalState
    against: int
    in_favour: int
    abstaining: int
    has_voted: bool

    def carries(self, eligible: int) -> bool:
        """Return whether the votes cast so far would pass the proposal, by the rule in Governance.sol."""
        return 3 * (self.in_favour + self.abstaining) > eligible and self.in_favour > self.against


class GovernanceViews(Protocol):
    """The part of the executor that this module uses."""

    async def calls(self, name: Digest, to: Address, datas: Sequence[bytes]) -> list[bytes | None]:
        """Simulate calls to a contract on the state after a payload."""


class LogSource(Protocol):
    """The part of the chain that this module uses."""

    async def rpc(self, method: str, params: str) -> list[Any]:
        """Run an Ethereum JSON-RPC method."""


# ------------------------------------------------------------------ parameters and signers


def set_parameter(name: str, value: int) -> tuple[Address, bytes]:
    """Return the target and calldata that set a parameter."""
    return ADDRESSES["ParamRegistry"], calldata("ParamRegistry", "set", name.encode(), value)


def rotate_signers(signers: Sequence[Address]) -> tuple[Address, bytes]:
    """Return the target and calldata that replace the payout signers."""
    return ADDRESSES["SignerRegistry"], calldata("SignerRegistry", "rotate", list(signers))


def change_of(target: Address, data: bytes) -> ProposedChange:
    """Decode a proposed call into the parameter and value, or the signers, that it would set."""
    if target == ADDRESSES["ParamRegistry"]:
        key, value = decode(["bytes32", "uint256"], data[4:])
        return {"parameter": _word(key), "value": value}
    (signers,) = decode(["address[3]"], data[4:])
    return {"signers": list(signers)}


class RecordedParameter(TypedDict):
    """A parameter in the registry contract: its value, default and bounds."""

    name: str
    value: int
    usual: int
    low: int
    high: int


async def parameters(views: GovernanceViews, head: Digest) -> list[RecordedParameter]:
    """Return every parameter with its recorded value, default and bounds."""
    address = ADDRESSES["ParamRegistry"]
    (listed,) = await views.calls(head, address, [calldata("ParamRegistry", "keys")])
    words = listed or b""
    keys = [
        words[at : at + 32] for at in range(0, len(words), 32)
    ]  # a fixed array, whose length depends on the genesis
    values = await views.calls(head, address, [calldata("ParamRegistry", "get", key) for key in keys])
    bounds = await views.calls(head, address, [calldata("ParamRegistry", "boundsOf", key) for key in keys])
    made: list[RecordedParameter] = []
    for key, value, of in zip(keys, values, bounds, strict=True):
        usual, low, high = decode(["uint256"] * 3, of or b"")
        made.append({"name": _word(key), "value": number_of(value or b""), "usual": usual, "low": low, "high": high})
    return made


async def signers_of(views: GovernanceViews, head: Digest) -> list[Address]:
    """Return the payout signers. The list is empty until a vote has appointed them."""
    (output,) = await views.calls(head, ADDRESSES["SignerRegistry"], [calldata("SignerRegistry", "signers")])
    (signers,) = decode(["address[3]"], output or b"")
    return [Address(bytes.fromhex(signer[2:])) for signer in signers if int(signer, 16)]


async def elections(
    views: GovernanceViews, chain: LogSource, head: Digest, oldest: int
) -> tuple[list[list[Address]], bool]:
    """Return the signers that each vote from block `oldest` on has appointed, and whether no earlier vote has."""
    registry = ADDRESSES["SignerRegistry"]
    (output,) = await views.calls(head, registry, [calldata("SignerRegistry", "generation")])
    if (count := number_of(output or b"")) <= 1:
        return [await signers_of(views, head)] * count, True
    rotated = "0x" + topic("SignerRegistry", "SignersRotated").hex()
    wanted = {"address": "0x" + registry.hex(), "topics": [rotated], "fromBlock": hex(oldest)}
    code, logs, *_ = await chain.rpc("eth_getLogs", json.dumps([wanted]))
    known = {count: await signers_of(views, head)}
    for log in () if code else json.loads(logs):
        (signers,) = decode(["address[3]"], bytes.fromhex(log["data"][2:]))
        known[int(log["topics"][1], 16)] = [Address(bytes.fromhex(signer[2:])) for signer in signers]
    return [known[generation] for generation in sorted(known)], len(known) >= count


async def voters(views: GovernanceViews, head: Digest, snapshot: int, account: Address) -> tuple[int, bool]:
    """Return the count of eligible voters at `snapshot` and whether `account` is one; (0, False) for a future block."""
    asked = [
        calldata("EligibilityManager", "getPastTotalSupply", snapshot),
        calldata("EligibilityManager", "getPastVotes", account, snapshot),
    ]
    total, own = await views.calls(head, ADDRESSES["EligibilityManager"], asked)
    return number_of(total or b""), number_of(own or b"") != 0


# ------------------------------------------------------------------ proposals


async def periods_of(views: GovernanceViews, head: Digest) -> Periods:
    """Return the periods of the governance contract, which are shorter on a devnet."""
    asked = [calldata("Governance", name) for name in ("VOTING", "DELAY", "EXECUTION")]
    return Periods(*(number_of(output or b"") for output in await views.calls(head, ADDRESSES["Governance"], asked)))


async def proposals(chain: LogSource, height: int, blocks: int) -> list[Proposal]:
    """Return the proposals that were made at most `blocks` blocks before `height`, oldest first."""
    first = max(0, height - blocks)
    wanted = {
        "address": "0x" + ADDRESSES["Governance"].hex(),
        "topics": ["0x" + topic("Governance", "ProposalMade").hex()],
        "fromBlock": hex(first),
    }
    code, logs, *_ = await chain.rpc("eth_getLogs", json.dumps([wanted]))
    if code:
        raise UnavailableError(f"cannot read the proposals from the chain: {logs}")
    return [
        read_proposal([bytes.fromhex(word[2:]) for word in log["topics"]], bytes.fromhex(log["data"][2:]))
        for log in json.loads(logs)
        if int(log["blockNumber"], 16) <= height  # the executor may already have followed a later head
    ]


def read_proposal(topics: Sequence[bytes], data: bytes) -> Proposal:
    """Decode a Governance.ProposalMade event."""
    target, call, description, snapshot = decode(["address", "bytes", "bytes", "uint256"], data)
    address = Address(bytes.fromhex(target[2:]))
    return Proposal(Digest(topics[1]), Address(topics[2][12:]), address, call, description, snapshot)


async def tallies(
    views: GovernanceViews, head: Digest, voted: Sequence[Proposal], account: Address
) -> list[BallotCount]:
    """Return each proposal's state and tally, and whether `account` has voted."""
    asked = [
        calldata("Governance", function, proposal.name, *arguments)
        for proposal in voted
        for function, arguments in (("state", ()), ("tallyOf", ()), ("hasVoted", (account,)))
    ]
    outputs = iter(await views.calls(head, ADDRESSES["Governance"], asked))
    made = []
    for state, tally, has in zip(outputs, outputs, outputs, strict=True):
        _, against, in_favour, abstaining = decode(["uint256"] * 4, tally or b"")
        where = ProposalState(number_of(state or b""))
        made.append(BallotCount(where, against, in_favour, abstaining, number_of(has or b"") != 0))
    return made


async def proposal_id(views: GovernanceViews, head: Digest, proposal: Proposal) -> Digest:
    """Return the ID that a proposal will have."""
    (output,) = await views.calls(head, ADDRESSES["Governance"], [calldata("Governance", "idOf", *_parts(proposal))])
    return Digest(output or b"")


def execution_of(proposal: Proposal) -> bytes:
    """Return the calldata that executes a proposal."""
    return calldata("Governance", "execute", *_parts(proposal))


def _parts(proposal: Proposal) -> tuple[Address, bytes, Address, bytes]:
    """Return the fields from which the governance contract computes a proposal's ID."""
    return proposal.target, proposal.data, proposal.proposer, keccak256(proposal.description)


# ------------------------------------------------------------------ revert reasons


def decode_revert(made: ContractCallResult) -> tuple[str, tuple[Any, ...]]:
    """Decode a governance contract's revert into its error name and arguments, or ("", ()) if it is unknown."""
    for contract in ("Governance", "ParamRegistry", "SignerRegistry"):
        built = artefact(contract)
        for entry in built["abi"] if built else ():
            types = [part["type"] for part in entry.get("inputs", ())]
            if (
                entry["type"] == "error"
                and keccak256(f"{entry['name']}({','.join(types)})".encode())[:4] == made.output[:4]
            ):
                return entry["name"], decode(types, made.output[4:])
    return "", ()


def _word(key: bytes) -> str:
    return key.rstrip(b"\0").decode(errors="replace")
