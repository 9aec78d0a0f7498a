"""The stored state of leases. A missing or damaged row means that the lease has not started to run.

table      key               value
replicas   "lease", owner    LeaseRecord, on a holder
replicas   "renewed"         [epoch] in which a holder last answered this node as an owner
"""

from typing import Final, NamedTuple

from consensus.replicas.terms import StorageTerms
from node.overlay.replicas.custody_index import read_fields
from node.overlay.rows import RowKey

LEASE: Final = "lease"
OWN_RENEWAL: Final[RowKey] = ("renewed",)


class LeaseRecord(NamedTuple):
    """A holder's knowledge of the lease that covers all replicas of one owner."""

    renewed: int | None = 0
    """The epoch of the last known renewal: 0 if none is known, and None while the owner is present."""
    age: int = 0
    """The epochs since then that a holder has seen pass, with an agreed clock and a chain that became final."""
    is_reclaimed: bool = False
    """Whether a holder has removed a replica since then, because it needed the space."""

    def has_run_out(self, terms: StorageTerms) -> bool:
        """Return whether the whole term has been counted."""
        return terms.lease_epochs is not None and self.age >= terms.lease_epochs

    def bounded(self, terms: StorageTerms, epoch: int) -> "LeaseRecord":
        """Return the record with no renewal after `epoch`, and with no greater age than the calendar allows."""
        renewed = epoch if self.renewed is None else min(self.renewed, epoch)
        record = LeaseRecord(renewed, max(0, min(self.age, epoch - max(renewed, terms.lease_start))))
        return record._replace(is_reclaimed=self.is_reclaimed and record.has_run_out(terms))

    def merged(self, other: "LeaseRecord") -> "LeaseRecord":
        """Combine the records of two holders. The later renewal wins, and for the same renewal the longer count."""
        if self.renewed is None or other.renewed is None:
            return PRESENT
        if self.renewed != other.renewed:
            return self if self.renewed > other.renewed else other
        return LeaseRecord(self.renewed, max(self.age, other.age), self.is_reclaimed or other.is_reclaimed)


PRESENT: Final = LeaseRecord(renewed=None)
"""It has no date, so that a running owner causes no writes, and a wrong clock cannot backdate a renewal."""


def read_lease(row: bytes | None) -> LeaseRecord:
    """Decode a holder's record of a lease."""
    match read_fields(row):
        case [int() | None as renewed, int(age), bool(is_reclaimed)]:
            return LeaseRecord(renewed, age, is_reclaimed)
        case _:
            return LeaseRecord()


def read_own_renewal(row: bytes | None) -> int | None:
    """Decode the epoch of this node's last confirmed renewal, or return None if there is none."""
    match read_fields(row):
        case [int(epoch)]:
            return epoch
        case _:
            return None
