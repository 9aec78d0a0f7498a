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
    """The epoch in which every lease counts as renewed. It is in the future after a lease has been changed.

    Without a lease, it is the epoch until which an earlier lease ran.
    """

    def lease_end(self, renewed: int) -> int | None:
        """Return the epoch in which a lease lapses that was last renewed in epoch `renewed`, or None for never."""
        return None if self.lease_epochs is None else max(renewed, self.lease_start) + self.lease_epochs

    def with_lease(self, lease_epochs: int | None, epoch: int) -> "StorageTerms":
        """Return the terms with another lease. It starts afresh in `epoch`, or later if a running lease needs that."""
        if lease_epochs == self.lease_epochs:
            return self
        promised = self.lease_end(epoch) or self.lease_start
        return StorageTerms(self.copies, lease_epochs, max(epoch, promised - (lease_epochs or 0)))

    def shortens(self, earlier: "StorageTerms", epoch: int) -> bool:
        """Return whether a lease lapses sooner than it may if these terms replace the `earlier` ones in `epoch`."""
        earliest_start = earlier.with_lease(self.lease_epochs, epoch).lease_start
        return self.lease_epochs is not None and self.lease_start < earliest_start


ORIGINAL_TERMS: Final = StorageTerms()
"""Three copies and no lease, which is all that releases up to 0.4.0 know."""
