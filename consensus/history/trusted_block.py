"""A final block that a node trusts. Invitations and health checks use it without loading the consensus rules."""

from dataclasses import dataclass
from typing import Annotated, ClassVar

from consensus.records import Most


@dataclass(frozen=True, slots=True)
class TrustedBlock:
    """The block of a final checkpoint."""

    VERSION: ClassVar = 1
    epoch: int
    height: int
    block: Annotated[bytes, Most(32)]
    """Its ID. An invitation has only the start."""
    voters: Annotated[bytes, Most(32)] = b""
    """The hash of the epoch's voters and their era keys. An invitation has none."""

    def matches(self, block: bytes) -> bool:
        """Return whether an ID is that of this block."""
        return block.startswith(self.block)
