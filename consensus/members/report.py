"""Epoch reports, which record a node's work as its witnesses observed it, and the selection of witnesses.

    epoch x − 1: the node commits to the replicas that it will be challenged on in x; the witnesses of x − 1 attest
    epoch x:     the seed at its start selects nine witnesses; each challenges the node and signs the result
    afterwards:  the node combines the statements into a report, signs and broadcasts it; a block includes it

Each value is the median over all selected witnesses, and a witness without a statement counts as zero. Four dishonest
witnesses therefore cannot move it outside the range that the others observed. Missing data earns nothing, but is not
penalised. `statements` has the rules for fewer than nine witnesses. Rules 4 leave out those that slept (`attestation`).

Statements are packed tightly because a report carries nine: storage u24 and relay u24 (in MB) and uptime u16 (in
thousandths), all big-endian, followed by a 64-byte signature.

Source: docs/internals/protocol.md §4.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from struct import Struct
from typing import Annotated, ClassVar, Final

from blake3 import blake3

from consensus.encoding import MalformedError
from consensus.ids import Digest, Network, NodeId
from consensus.members.statements import StatementRule
from consensus.members.tally import Work, median
from consensus.params import PER_MILLE, WITNESSES
from consensus.reasons import Reason
from consensus.records import Between, Most, Size, pack, unpack
from consensus.signing import KeyPair, domain

REPORT_BYTES_MAX: Final = 900
MB_MAX: Final = (1 << 24) - 1
_NUMBERS: Final = 8
_STATEMENT: Final = _NUMBERS + 64
_DRAWS: Final = 4 * WITNESSES
"""The number of samples taken to find nine witnesses. Samples from the node's own entity are discarded."""

_STREAM: Final = Struct(f">{_DRAWS}Q")


@dataclass(frozen=True, slots=True)
class HourReport:
    """A node's evidence of work for one epoch: signed statements by its witnesses, the nodes selected to check it."""

    VERSION: ClassVar = 1
    node: Annotated[NodeId, Size(32)]
    hour: int
    next: Annotated[Digest, Size(32)]
    """The root of the replicas that the node claims for the next epoch. Its witnesses attest when it was fixed."""
    mask: Annotated[int, Between(0, (1 << WITNESSES) - 1)]
    """Bit i is set if witness i made a statement."""
    said: Annotated[bytes, Most(WITNESSES * _STATEMENT)]
    """The concatenated statements, in witness order."""


@dataclass(frozen=True, slots=True)
class SignedReport:
    """A report signed by its node, which prevents others from removing statements."""

    VERSION: ClassVar = 1
    report: HourReport
    signature: Annotated[bytes, Size(64)]


def witnesses(
    network: Network, seed: Digest, epoch: int, node: NodeId, entity_of: Mapping[NodeId, bytes], nodes: Sequence[NodeId]
) -> tuple[NodeId, ...]:
    """Return a node's witnesses for an epoch: up to nine other registered nodes, outside its pool, that check its work.

    `seed` is the seed at the start of the epoch and `nodes` the ordered registry. Costs one hash for a registry of any
    size.
    """
    start = domain("witness", network) + seed + epoch.to_bytes(8, "big") + node
    stream = _STREAM.unpack(blake3(start).digest(length=_STREAM.size))
    count = len(nodes)
    own = entity_of.get(node)
    moved: dict[int, int] = {}
    chosen: list[NodeId] = []
    for turn, drawn in enumerate(stream[:count]):
        at = turn + drawn % (count - turn)
        one = nodes[moved.get(at, at)]
        moved[at] = moved.get(turn, turn)
        if entity_of[one] != own:
            chosen.append(one)
            if len(chosen) == WITNESSES:
                break
    return tuple(chosen)


def encode_work(work: Work) -> bytes:
    """Encode the storage, relay and uptime that a witness observed in eight bytes. Raise ValueError if out of range."""
    if not (0 <= work.storage <= MB_MAX and 0 <= work.relay <= MB_MAX and 0 <= work.uptime <= PER_MILLE):
        raise ValueError(
            f"{work} is out of range: a witness can attest 0 to {MB_MAX} MB and an uptime of 0 to {PER_MILLE}"
        )
    return work.storage.to_bytes(3, "big") + work.relay.to_bytes(3, "big") + work.uptime.to_bytes(2, "big")


def decode_work(statement: bytes) -> Work:
    """Return the work that a statement attests."""
    return Work(*(int.from_bytes(statement[low:high], "big") for low, high in ((0, 3), (3, 6), (6, 8))))


def pack_statements(stated: Mapping[int, Work]) -> bytes:
    """Encode statements without their signatures, as a checkpoint retains them: witness index u8 ‖ values, in order."""
    return b"".join(bytes((index,)) + encode_work(stated[index]) for index in sorted(stated))


def unpack_statements(packed: bytes) -> dict[int, Work]:
    """Return the work that each witness attested, by its index, from the output of `pack_statements`."""
    return {packed[at]: decode_work(packed[at + 1 : at + 1 + _NUMBERS]) for at in range(0, len(packed), 1 + _NUMBERS)}


def stated_work(report: HourReport) -> dict[int, Work]:
    """Return the work that each witness attests in a report, by its index."""
    return {index: work for index, work, _ in _statements(report)}


def statement_signable(network: Network, node: NodeId, epoch: int, following: Digest, encoded_work: bytes) -> bytes:
    """Return the bytes that a witness signs: domain ‖ node ‖ epoch u64 ‖ next epoch's root ‖ encoded values."""
    return domain("statement", network) + node + epoch.to_bytes(8, "big") + following + encoded_work


def sign_statement(key: KeyPair, network: Network, node: NodeId, epoch: int, following: Digest, work: Work) -> bytes:
    """Return a witness's signed 72-byte statement on a node's work in an epoch."""
    encoded_work = encode_work(work)
    return encoded_work + key.sign_as_is(statement_signable(network, node, epoch, following, encoded_work))


def assemble(node: NodeId, epoch: int, following: Digest, statements: Mapping[int, bytes]) -> HourReport:
    """Build a node's epoch report from its witnesses' signed statements, which are keyed by witness index."""
    indexes = sorted(statements)
    mask = sum(1 << index for index in indexes)
    return HourReport(node, epoch, following, mask, b"".join(statements[index] for index in indexes))


@lru_cache(maxsize=4_096)
def report_signable(report: HourReport, network: Network) -> bytes:
    """Return the bytes that a node signs with its era key."""
    return domain("report", network) + pack(report)


@lru_cache(maxsize=4_096)
def read_report(data: bytes) -> SignedReport:
    """Decode a report and check its structure, but no signatures. Raise MalformedError if it is invalid."""
    if len(data) > REPORT_BYTES_MAX:
        raise MalformedError("report is too long")
    signed = unpack(SignedReport, data)
    check_shape(signed.report)
    return signed


def check_shape(report: HourReport) -> None:
    """Raise MalformedError if a report's witness statements do not match its witness bitmap or exceed 100 % uptime."""
    if len(report.said) != report.mask.bit_count() * _STATEMENT:
        raise MalformedError("report's statements do not match its mask")
    if any(work.uptime > PER_MILLE for _, work, _ in _statements(report)):
        raise MalformedError("report claims more than 100 % uptime")


def _statements(report: HourReport) -> list[tuple[int, Work, bytes]]:
    """Return the witness index, the values and the raw bytes of each statement."""
    made = []
    indexes = [index for index in range(WITNESSES) if report.mask >> index & 1]
    for turn, index in enumerate(indexes):
        encoded_work = report.said[turn * _STATEMENT : (turn + 1) * _STATEMENT]
        made.append((index, decode_work(encoded_work), encoded_work))
    return made


def verify_report(
    report: HourReport,
    network: Network,
    keys: Sequence[bytes],
    verify: Callable[[bytes, bytes, bytes], bool],
    combine: StatementRule = median,
) -> Work | Reason:
    """Return the work that a report proves, or why it is invalid. `keys` holds the witnesses' era keys in order.

    Costs one signature check per statement, at most nine. The node's own signature is not checked.
    """
    seen = []
    for index, work, encoded_work in _statements(report):
        if index >= len(keys):
            return Reason.STATEMENT_OF_NOBODY
        signable = statement_signable(network, report.node, report.hour, report.next, encoded_work[:_NUMBERS])
        if not verify(keys[index], encoded_work[_NUMBERS:], signable):
            return Reason.STATEMENT_UNSIGNED
        seen.append(work)
    combined = combine(seen, len(keys))
    return Reason.FEW_WITNESSES if combined is None else combined
