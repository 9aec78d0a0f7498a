"""The final block that a node trusts: that of its invitation, and then a recent one of its own chain.

It has a file of its own, so that it outlasts the loss of the store.
"""

from dataclasses import dataclass
from typing import Annotated, ClassVar, Final

from blake3 import blake3

from consensus.history.trusted_block import TrustedBlock
from consensus.ids import Network
from consensus.records import Size, pack, unpack
from node.files.state_file import OnDamage, StateFile
from node.home.data_directory import Home
from pipeline import durable


@dataclass(frozen=True, slots=True)
class TrustedBlockFile:
    """The content of HOME/sync/final."""

    VERSION: ClassVar = 1
    network: Annotated[Network, Size(32)]
    block: TrustedBlock


def _parse(data: bytes) -> TrustedBlockFile:
    if blake3(data[32:]).digest() != data[:32]:  # a flipped bit must not become a conflict with every peer
        raise ValueError("the checksum does not match")
    return unpack(TrustedBlockFile, data[32:])


TRUSTED_BLOCK: Final = StateFile(
    "sync/final",
    _parse,
    OnDamage.REBUILD,
    "a checkpoint is compared with several peers instead",
)


def read_trusted_block(home: Home, network: Network) -> TrustedBlock | None:
    """Return the trusted block, unless there is none for this network."""
    stored = TRUSTED_BLOCK.read(home.trusted_block)
    return stored.block if stored is not None and stored.network == network else None


def write_trusted_block(home: Home, network: Network, block: TrustedBlock) -> None:
    """Replace the trusted block. Raises OSError."""
    home.sync.mkdir(mode=0o700, exist_ok=True)
    record = pack(TrustedBlockFile(network, block))
    durable.replace(home.trusted_block, blake3(record).digest() + record)
