"""A node's entry in the peer directory: its addresses and the storage it offers.

Everything else that the network needs to know about a node follows from the entry's signer.

Source: docs/internals/architecture.md.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Annotated, ClassVar

from consensus.encoding import MalformedError
from consensus.ids import NodeId
from consensus.records import Most, pack, unpack
from consensus.replicas.placement import Registrant

ADDRESSES_MAX = 4
"""A node has one address, or two while it rotates its onion address."""
STORAGE_2 = "storage/2"
"""The flag in `program` for a node that lists an owner's replicas, repairs aged deposits, accepts revocations and
answers challenges that name their segments.

It is not a field of its own because released nodes reject an advert with any extra field.
"""
LEAVING = "L"
"""The flag of a node that is leaving the network, so that nobody should rely on its replicas."""
ADMITTED_ONLY = "A"
"""The flag of an owner whose replicas only admitted members may store."""
REASONS = "R"
"""The flag of a node that can decode the reasons for which an owner is denied space."""
KEEPS_COPY = "K"
"""The flag of a node that keeps a surplus copy if it is the holder that is always on. Others would drop it again."""


@dataclass(frozen=True, slots=True)
class Advert:
    """The body of a peer directory entry."""

    VERSION: ClassVar = 1
    addresses: Annotated[tuple[Annotated[bytes, Most(128)], ...], Most(ADDRESSES_MAX)]
    """Binary multiaddrs, newest first."""
    capacity: int
    """The bytes offered for other owners' replicas, or 0 for none."""
    program: Annotated[str, Most(32)]
    """The software's name, followed by its feature flags."""

    @property
    def is_current(self) -> bool:
        """Whether the node has storage protocol 2: listing an owner's replicas, repairing old chunks, revocations."""
        return self.has_flag(STORAGE_2)

    @property
    def release(self) -> str | None:
        """The release that the node claims to run. It ends in "…" if the flags may have cut it short."""
        match self.program.split():
            case ["lucid-node", release, *_] if release[0].isdigit():
                return release if len(self.program) < 32 else f"{release}…"
            case _:
                return None

    def has_flag(self, flag: str) -> bool:
        """Return whether `program` lists a flag."""
        return flag in self.program.split()


def write_advert(advert: Advert) -> bytes:
    """Encode an advert as an entry body."""
    return pack(advert)


def read_advert(body: bytes) -> Advert | None:
    """Decode an entry body. Return None if it is not an advert, since other software may write other bodies."""
    try:
        return unpack(Advert, body)
    except MalformedError:
        return None


def registry(adverts: Iterable[tuple[NodeId, Advert]]) -> list[Registrant]:
    """Return the nodes that offer storage. While that is the only requirement, none counts as part of a pool."""
    return [Registrant(node, node, advert.capacity) for node, advert in adverts if advert.capacity]
