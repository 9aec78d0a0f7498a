"""A network's storage terms: how many copies of a chunk it keeps, and for how long without a sign of the owner.

Source: docs/internals/protocol.md §4.
"""

from dataclasses import dataclass
from typing import Annotated, ClassVar, Final

from consensus.records import Between
from consensus.replicas.placement import REPLICAS

COPIES_MAX: Final = 7
"""The most copies that a network can ask for."""


@dataclass(frozen=True, slots=True)
class StorageTerms:
    """The number of copies and the lease. The defaults apply to a network whose file states no terms."""

    VERSION: ClassVar = 1
    copies: Annotated[int, Between(REPLICAS, COPIES_MAX)] = REPLICAS
    """The storage nodes wanted for each chunk. Those beyond REPLICAS repeat an encoding."""
    lease_epochs: int | None = None
    """How long replicas are kept after their owner's last renewal, or None if they are kept for ever."""
    lease_start: int = 0
    """The epoch in which every lease counts as renewed. It is in the future after a lease has been shortened."""

    def lease_end(self, renewed: int) -> int | None:
        """Return the epoch in which a lease lapses that was last renewed in epoch `renewed`, or None for never."""
        return None if self.lease_epochs is None else max(renewed, self.lease_start) + self.lease_epochs


ORIGINAL_TERMS: Final = StorageTerms()
"""Three copies and no lease, which is all that releases up to 0.4.0 know."""
