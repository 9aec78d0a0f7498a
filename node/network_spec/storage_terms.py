"""A network's number of copies and its lease, as users choose and read them."""

from dataclasses import dataclass, replace
from typing import Final

from consensus.ids import Millis
from consensus.params import RULES_3
from consensus.replicas.terms import ORIGINAL_TERMS, StorageTerms
from consensus.time_units import DAY_S, YEAR_S
from node.network_spec.network_file import Genesis, NetworkTerms
from node.text.console import format_count, format_time, span


@dataclass(frozen=True, slots=True)
class StorageChoice:
    """The storage terms that a user asks for. None leaves a value as it is, and a lease of 0 seconds means no lease."""

    copies: int | None = None
    lease_s: int | None = None

    def apply(self, storage: StorageTerms, genesis: Genesis, epoch: int) -> StorageTerms:
        """Return the terms after this choice. A changed lease is rounded up to epochs, and starts in `epoch`."""
        if self.lease_s is not None:
            storage = storage.with_lease(-(-self.lease_s // _epoch_s(genesis)) or None, epoch)
        return replace(storage, copies=self.copies or storage.copies)


NO_CHOICE: Final = StorageChoice()
DEFAULT_STORAGE: Final = StorageChoice(5, 2 * YEAR_S)


def default_storage(rules: int) -> StorageChoice:
    """Return the terms of a new network whose founder chooses none.

    Earlier rules are chosen for members with earlier releases, which can read only the original terms.
    """
    return DEFAULT_STORAGE if rules >= RULES_3 else StorageChoice(ORIGINAL_TERMS.copies, 0)


def first_storage(choice: StorageChoice, genesis: Genesis) -> StorageTerms | None:
    """Return the storage terms for the file of a new network, or None if it needs none."""
    default = default_storage(genesis.rules)
    lease_s = default.lease_s if choice.lease_s is None else choice.lease_s
    storage = StorageChoice(choice.copies or default.copies, lease_s).apply(ORIGINAL_TERMS, genesis, 0)
    return None if storage == ORIGINAL_TERMS else storage


def lease_ms(terms: NetworkTerms) -> int | None:
    """Return the length of the network's lease, or None if it has none."""
    epochs = terms.storage_terms.lease_epochs
    return None if epochs is None else 1_000 * epochs * _epoch_s(terms.genesis)


def first_lapse(terms: NetworkTerms) -> Millis | None:
    """Return the time before which no lease lapses, or None if the network has no lease."""
    epoch = terms.storage_terms.lease_end(0)
    return None if epoch is None else Millis(terms.genesis.created + 1_000 * epoch * _epoch_s(terms.genesis))


def describe_lease(terms: NetworkTerms) -> str | None:
    """Return the length of the network's lease, such as 2 years, or None if it has none."""
    if (length := lease_ms(terms)) is None:
        return None
    years, rest = divmod(length // 1_000, YEAR_S)
    return format_count(years, "year") if years and rest < DAY_S else span(length)


def describe_storage(terms: NetworkTerms) -> list[str]:
    """Return the lines of a network's summary that state the cost of a recording and the lease."""
    storage = terms.storage_terms
    lines = [
        f"copies     up to {storage.copies}: each GB that you record takes up to {storage.copies} GB from the others"
    ]
    if (lapse := first_lapse(terms)) is None:
        return [*lines, "lease      none: replicas stay until their owner deletes them"]
    lines.append(f"lease      {describe_lease(terms)}: if your node is away for longer, members may reuse that space")
    if storage.lease_start:
        lines.append(f"           no lease lapses before {format_time(lapse)}")
    return lines


def explain_storage(terms: NetworkTerms) -> list[str]:
    """Return the sentences that state the cost of a recording and the lease to someone who is about to join."""
    copies = terms.storage_terms.copies
    cost = (
        f"The network keeps up to {copies} copies, so a fair offer of disk space is {copies} GB for each GB recorded."
    )
    if (lease := describe_lease(terms)) is None:
        return [cost, "It has no lease: replicas stay until their owner deletes them."]
    return [cost, f"Its lease is {lease}: the replicas of a node that is away for longer may be removed."]


def storage_fields(terms: NetworkTerms) -> dict[str, object]:
    """Return the storage terms as JSON fields."""
    return {"copies": terms.storage_terms.copies, "lease_ms": lease_ms(terms), "first_lapse": first_lapse(terms)}


def _epoch_s(genesis: Genesis) -> int:
    return genesis.timing.slot_s * genesis.timing.hour_slots
