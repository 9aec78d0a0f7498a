"""Typed builders for calls to the system contracts, and a decoder for their events.

Gas limits are 1.5 times the measurements in gas.json, because the cost of a call depends on existing state.
"""

from collections.abc import Sequence
from functools import cache
from typing import Any, Final, NamedTuple

from consensus.ids import Address, Digest, SessionId, keccak256
from consensus.rewards.facts import BlockReward, ListCommitment
from node.chain.execution.genesis import ADDRESSES, AbiEntry, artefact
from node.chain.execution.index import EmittedLog
from node.ethereum.abi import encode

CHUNKS_MOST: Final = 50
"""The maximum number of commitments per call."""
OPEN_GAS: Final = 75_000
HEAD_GAS: Final = 45_000
CLOSE_GAS: Final = 60_000
CLAIM_GAS: Final = 45_000


class Order(NamedTuple):
    """A contract call to be sent: recipient, calldata and gas limit."""

    to: Address
    data: bytes
    gas: int


class Commitment(NamedTuple):
    """A sealed chunk as recorded in LucidChunkStore."""

    chunk: Digest
    size: int
    roots: tuple[Digest, Digest, Digest]


class VoterEntry(NamedTuple):
    """An account in an era's voter list, and whether it may vote."""

    position: int
    account: Address
    eligible: bool


def open_session(uuid: bytes, ephemeral: bytes, policy: bytes) -> Order:
    """Build a call that opens a session owned by the sender."""
    return _order("LucidAnchors", "open", OPEN_GAS, uuid, ephemeral, policy)


def anchor_head(session: SessionId, number: int, head: Digest) -> Order:
    """Build a call that records an open session's head (its signature over all chunks so far) on the chain."""
    return _order("LucidAnchors", "head", HEAD_GAS, session, number, head)


def close_session(session: SessionId, manifest: Digest, root: Digest, chunks: int, heads: int) -> Order:
    """Build a call that permanently closes a session."""
    return _order("LucidAnchors", "close", CLOSE_GAS, session, manifest, root, chunks, heads)


def mint(payout: BlockReward, timestamp: int, siblings: Sequence[bytes]) -> Order:
    """Build a call that mints a block's reward. `timestamp` identifies the payload that follows the block."""
    return _order("RewardMinter", "mint", 250_000, *payout, timestamp, list(siblings))


def commit_credits(credited: ListCommitment, timestamp: int, siblings: Sequence[bytes]) -> Order:
    """Build a call that records the Merkle root of the nodes' work credits for an epoch. `timestamp` identifies the
    payload that was given them.
    """
    return _order("WorkCreditsOracle", "commit", 90_000, *_list_fields(credited), timestamp, list(siblings))


def enrol_voters(
    voters: ListCommitment,
    timestamp: int,
    siblings: Sequence[bytes],
    entries: Sequence[VoterEntry],
    proofs: Sequence[Sequence[bytes]],
) -> Order:
    """Build a call that applies entries of an era's voter list. `timestamp` identifies the payload given the list."""
    entry_tuples = [tuple(entry) for entry in entries]
    proof_lists = [list(proof) for proof in proofs]
    gas = 120_000 + 130_000 * len(entries)
    return _order(
        "WorkCreditsOracle", "enrol", gas, *_list_fields(voters), timestamp, list(siblings), entry_tuples, proof_lists
    )


def _list_fields(commitment: ListCommitment) -> tuple[int, Digest, int]:
    return commitment.number, commitment.root, commitment.size


def commit_chunks(session: SessionId, first: int, chunks: Sequence[Commitment]) -> Order:
    """Build a call that commits to a session's next chunks (at most CHUNKS_MOST), starting at index `first`."""
    listed = [(chunk.chunk, chunk.size, list(chunk.roots)) for chunk in chunks]
    return _order("LucidChunkStore", "commit", commit_gas(len(chunks)), session, first, listed)


def commit_gas(chunks: int) -> int:
    """Return the gas limit of a call that commits to so many chunks."""
    return 80_000 + 10_000 * chunks


def hold_chunks(session: SessionId, first: int, bits: int, replica: int) -> Order:
    """Build a call declaring that the sender holds a replica of chunk `first` + i for each bit i set in `bits`."""
    return _order("LucidChunkStore", "hold", CLAIM_GAS, session, first, bits, replica)


def show_replica(session: SessionId, number: int, replica: int, holder: Address) -> Order:
    """Build a call attesting that a storage node showed the sender part of its replica of a chunk."""
    return _order("LucidChunkStore", "probe", CLAIM_GAS, session, number, replica, holder, True)


def pay(to: Address) -> Order:
    """Build a plain transfer of the transaction's value."""
    return Order(to, b"", 21_000)


def pay_lucid(to: Address, amount: int) -> Order:
    """Build a call that transfers `amount` base units of the sender's LUCID."""
    return _order("LucidToken", "transfer", 200_000, to, amount)


def approve(spender: Address, amount: int) -> Order:
    """Build a call that sets the sender's LUCID allowance for `spender`."""
    return _order("LucidToken", "approve", 75_000, spender, amount)


def _order(contract: str, function: str, gas: int, *arguments: Any) -> Order:
    return Order(ADDRESSES[contract], calldata(contract, function, *arguments), gas)


def calldata(contract: str, function: str, *arguments: Any) -> bytes:
    """Return the ABI-encoded calldata for a function call."""
    selector, types = _entry(contract, function, "function")
    return selector[:4] + encode(types, arguments)


@cache
def topic(contract: str, event: str) -> bytes:
    """Return the first topic of an event, which is the hash of its signature."""
    return _entry(contract, event, "event")[0]


@cache
def _entry(contract: str, name: str, kind: str) -> tuple[bytes, tuple[str, ...]]:
    """Return the signature hash and the input types of a function or event."""
    artifact = artefact(contract)
    if artifact is None:
        raise KeyError(contract)
    (entry,) = (entry for entry in artifact["abi"] if entry.get("name") == name and entry["type"] == kind)
    types = tuple(map(_format_abi_type, entry["inputs"]))
    return keccak256(f"{name}({','.join(types)})".encode()), types


def _format_abi_type(of: AbiEntry) -> str:
    if not of["type"].startswith("tuple"):
        return str(of["type"])
    return f"({','.join(map(_format_abi_type, of['components']))}){of['type'][5:]}"


# ------------------------------------------------------------------ events


class SessionOpenedLog(NamedTuple):
    """The contract event `LucidAnchors.SessionOpened`: a session's opening has been recorded on the chain."""

    session: SessionId
    owner: Address
    uuid: bytes
    ephemeral: bytes
    policy: bytes


class HeadAnchoredLog(NamedTuple):
    """The contract event `LucidAnchors.HeadAnchored`: a session's head has been recorded on the chain."""

    session: SessionId
    number: int
    head: Digest


class SessionClosedLog(NamedTuple):
    """The contract event `LucidAnchors.SessionClosed`: a session's manifest has been recorded on the chain."""

    session: SessionId
    manifest: Digest
    root: Digest
    chunks: int
    heads: int


AnchorContractEvent = SessionOpenedLog | HeadAnchoredLog | SessionClosedLog


def decode_anchor_event(log: EmittedLog) -> AnchorContractEvent | None:
    """Decode a LucidAnchors event. Return None for any other log."""
    if log.address != ADDRESSES["LucidAnchors"] or not log.topics:
        return None
    name, *topics = log.topics
    words = [log.data[at : at + 32] for at in range(0, len(log.data), 32)]
    if name == topic("LucidAnchors", "SessionOpened"):
        return SessionOpenedLog(SessionId(topics[0]), Address(topics[1][12:]), words[0][:16], words[1], words[2])
    if name == topic("LucidAnchors", "HeadAnchored"):
        return HeadAnchoredLog(SessionId(topics[0]), int.from_bytes(topics[1], "big"), Digest(words[0]))
    if name == topic("LucidAnchors", "SessionClosed"):
        chunks, heads = (int.from_bytes(word, "big") for word in words[2:4])
        return SessionClosedLog(SessionId(topics[0]), Digest(words[0]), Digest(words[1]), chunks, heads)
    return None
