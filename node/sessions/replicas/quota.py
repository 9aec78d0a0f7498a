"""The space offered for other owners' replicas: the configured capacity, limited by the disk, and none when leaving.

    capacity, disk, `leaving` file ──→ advert in the peer directory: the space that peers can rely on
                                   └─→ KeepAtMost: the excess is transferred (node/overlay/replicas/eviction)

A leaving node still advertises the size of its remaining replicas, because peers accept a replica only from a node that
was eligible to store it.
"""

from collections.abc import Callable
from importlib.metadata import version
from pathlib import Path
from typing import Final

import trio

from consensus.calendar import Timeline
from node.net.host import Host
from node.net.presence import Presence
from node.network_spec.calls import DepartureProgress, DepartureWait
from node.overlay.feeds.advert import ADMITTED_ONLY, KEEPS_COPY, LEAVING, REASONS, STORAGE_2, Advert
from node.overlay.replica_protocol.host_messages import KeepAtMost
from node.overlay.replicas.inventory import Inventory
from node.runtime.log import EventLog
from node.store.chunks.replicas import ReplicaFiles

POLL_S: Final = 60
"""The interval between checks of the free disk space."""
SETTLING_EPOCHS: Final = 2
"""The number of epochs until a new storage node has been challenged and counts."""


def program_name(*flags: str) -> str:
    """Return the version and features that this node advertises, in the 32 characters that an advert has for them."""
    features = " ".join((STORAGE_2, REASONS, KEEPS_COPY, *flags))
    return f"lucid-node {version('lucid-node')}"[: 31 - len(features)] + f" {features}"


class StorageAdvertiser:
    """The task that advertises a node's storage space.

    `leaving_marker` is the file that exists once the node is leaving its network. `capacity` is the configured amount.
    """

    def __init__(
        self,
        leaving_marker: Path,
        capacity: int,
        files: ReplicaFiles,
        host: Host,
        inventory: Inventory,
        presence: Presence,
        calendar: Timeline,
        log: EventLog,
    ) -> None:
        self._leaving_marker = leaving_marker
        self._capacity = capacity
        self._files = files
        self._host = host
        self._inventory = inventory
        self._presence = presence
        self._calendar = calendar
        self._log = log
        self._stirred = trio.Event()
        self._announced_bytes = -1
        self._announced_flags: list[str] = []
        self.is_admitted_only = False
        """Whether to ask the storage nodes to copy this owner's replicas only to admitted members."""
        self.addresses: tuple[bytes, ...] = ()
        self.is_leaving = leaving_marker.exists()
        self.waits: Callable[[], list[DepartureWait]] = list
        """Returns what keeps this node from being switched off: nothing if it is done or stays."""

    async def run(self) -> None:
        """Run until cancelled. The host must be running already."""
        self._announced_bytes = -1
        while True:
            self._stirred = trio.Event()
            spare = await trio.to_thread.run_sync(self._files.spare)
            is_urgent = spare < 0 and await trio.to_thread.run_sync(self._files.is_nearly_full)
            _, held = self._inventory.held()
            room = 0 if self.is_leaving else max(0, min(self._capacity, held + spare))
            self._host.submit(KeepAtMost(room, at_once=is_urgent))
            self._advertise(max(room, held))
            with trio.move_on_after(POLL_S):
                await self._stirred.wait()

    def wake(self) -> None:
        """Look at the disk again now."""
        self._stirred.set()

    def _advertise(self, room: int) -> None:
        flags = [
            flag for flag, is_set in ((LEAVING, self.is_leaving), (ADMITTED_ONLY, self.is_admitted_only)) if is_set
        ]
        if flags == self._announced_flags and abs(room - self._announced_bytes) <= self._announced_bytes // 8:
            return
        self._presence.advertise(Advert(self.addresses, room, program_name(*flags)))
        self._announced_flags = flags
        self._announced_bytes = room
        if self.is_leaving:
            advice = "keep the node running until `lucid-node leave` says that it can be switched off"
            self._log.info("node.leaving", left=room, undeleted=sum(1 for _ in self._inventory.removals()), mend=advice)
        elif room < self._capacity and not self._files.is_paused:
            self._log.warning("disk.promised", offered=room, promised=self._capacity, mend="free some space")

    async def leave(self, *, for_good: bool) -> None:
        """Start leaving (transfer all replicas and accept no new ones), or cancel it.

        Raises OSError if the state cannot be stored.
        """
        if for_good != self.is_leaving:
            await trio.to_thread.run_sync(self._leaving_marker.touch if for_good else self._leaving_marker.unlink)
            self.is_leaving = for_good
            self._stirred.set()

    def departure(self) -> DepartureProgress:
        """Return the progress of leaving, and the replicas that would be at risk if this node stopped now."""
        count, size = self._inventory.held()
        arriving = self._inventory.moves().arriving
        last, scarce = self._inventory.count_scarce()
        done = self.is_leaving and not count + arriving and not any(self._inventory.removals())
        if done and self._announced_bytes:  # otherwise the others would count this node's space for another week
            self._advertise(0)
        epoch = self._calendar.epoch(self._host.clock.now())
        return {
            "leaving": self.is_leaving,
            "done": done,
            "replicas": count,
            "replica_bytes": size,
            "last_copies": last,
            "scarce_copies": scarce,
            "untaken": self._inventory.count_unplaceable() if self.is_leaving else 0,
            "has_successors": self._inventory.has_successors(),
            "not_before": self._calendar.starts(epoch + SETTLING_EPOCHS) if self.is_leaving and count else None,
        }
