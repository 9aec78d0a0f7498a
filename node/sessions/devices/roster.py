"""What this device knows of each of the owner's other devices, and so whose changes it accepts.

The rows are local. In the shared index, anyone with an old master key could rewrite them.

A device counts unless it was removed. A removal lasts until the device proves a master key that is newer than the
removal, which it can get only from a pairing offer. So a thief's removal of the owner's devices ends with a rotation.
"""

from collections.abc import Sequence
from enum import StrEnum
from pathlib import Path
from typing import Final, NamedTuple

from consensus.encoding import decode, encode
from consensus.ids import NodeId
from node.files.failures import clear_failure, report_failure
from node.sessions.devices.beacon import Beacon, DeviceMention, key_proof
from node.sessions.index.annotations import Annotations
from node.sessions.index.catalog_rows import CATALOG, DEVICES_SPLIT
from node.sessions.library import SessionLibrary
from node.store import Put
from node.store.index import KIND
from node.store.index_entry import KEY_ID_BYTES, key_id
from node.text.console import shell_word

ROTATE_AFTER_REMOVAL: Final = (
    "a removed device still has your newest key: run `lucid-node quit`, then `lucid-node keys rotate`"
)
_ROWS_READ: Final = 1000
_OFFER: Final = "`lucid-node pair offer --out FILE`"
_ACCEPT: Final = "`lucid-node pair accept FILE`"


class PairingState(StrEnum):
    """How another device relates to this one."""

    CONNECTED = "connected"
    UNHEARD = "unheard"
    BEHIND = "behind"
    """It lacks this device's newest master key."""
    AHEAD = "ahead"
    """It has a master key that this device lacks."""
    DIVERGED = "diverged"
    """Both are true."""
    REMOVED = "removed"
    REJECTING = "rejecting"
    """It has removed this device."""


class KnownDevice(NamedTuple):
    """The row of a device. Master keys are given by their number in this vault, and -1 means none."""

    proven: int = -1
    """The newest key that it has ever proved."""
    shown: int = -1
    """The newest key that it now seems to have. This decides only what is reported."""
    has_other_key: bool = False
    heard: int = 0
    removed: int = -1
    """The newest key at its removal."""
    is_rejecting: bool = False
    is_removed_here: bool = False
    """Whether the owner has removed it on this device, and accepted no newer key since."""

    def state(self, newest: int) -> PairingState:
        """Return its state, given the number of this vault's newest key."""
        if self.removed >= max(0, self.proven):
            return PairingState.REMOVED
        if self.is_rejecting:
            return PairingState.REJECTING
        if self.shown < 0:
            return PairingState.UNHEARD
        if self.shown >= newest:
            return PairingState.AHEAD if self.has_other_key else PairingState.CONNECTED
        return PairingState.DIVERGED if self.has_other_key else PairingState.BEHIND


class OtherDevice(NamedTuple):
    """Another device of the owner."""

    node: NodeId
    name: str
    state: PairingState


class DeviceRoster:
    """The other devices of one open data directory."""

    def __init__(self, library: SessionLibrary, annotations: Annotations) -> None:
        self._store = library.store
        self._root: Path = library.records.root
        self._annotations = annotations
        self._masters = library.secrets.masters
        self._newest = len(self._masters) - 1
        self.me = NodeId(library.secrets.identity.public)

    def known(self) -> dict[NodeId, KnownDevice]:
        """Return the devices that have a row. There is none unless this device is paired."""
        rows = self._store.peek_rows(CATALOG, ("device",), None, _ROWS_READ)
        return {NodeId(bytes(key[1])): KnownDevice(*decode(row)) for key, row in rows}  # type: ignore[arg-type, misc]

    def _row(self, node: NodeId) -> KnownDevice:
        return self.known().get(node, KnownDevice())

    def state(self, node: NodeId) -> PairingState:
        """Return the state of a device."""
        return self._row(node).state(self._newest)

    async def others(self) -> list[OtherDevice]:
        """Return the devices that the index lists or that have been heard, including removed ones."""
        names = {device.node: device.name for device in await self._annotations.devices()}
        nodes = [node for node in {**names, **self.known()} if node != self.me]
        return [OtherDevice(node, names.get(node) or node.hex()[:12], self.state(node)) for node in nodes]

    def has_proved_key(self, node: NodeId) -> bool:
        """Return whether a device has proved that it has this vault's newest master key."""
        return self._row(node).proven >= self._newest

    def needs_rotation(self) -> bool:
        """Return whether a removed device may have the newest master key, and so could speak under a new name."""
        return any(row.removed >= self._newest and not 0 <= row.proven < self._newest for row in self.known().values())

    async def _is_listed(self, node: NodeId) -> bool:
        return any(device.node == node for device in await self._annotations.devices())

    async def may_speak(self, node: NodeId) -> bool:
        """Return whether any updates in a node's log are merged."""
        is_removed = self.state(node) is PairingState.REMOVED
        return not is_removed and (not self.needs_rotation() or await self._is_listed(node))

    async def _save(self, node: NodeId, row: KnownDevice) -> None:
        if self.known().get(node) != row:
            await self._store.commit([Put(CATALOG, ("device", node), encode([*row]))])
            self._annotations.wake_log()  # for this device's own beacon

    async def confirm(self, node: NodeId) -> None:
        """Record that a device has the newest master key, because it has made the pairing offer with that key."""
        await self._save(node, self._row(node)._replace(proven=self._newest, shown=self._newest, has_other_key=False))
        for other, row in self.known().items():  # a removed device may have got that key before its removal
            if row.is_removed_here and row.removed < self._newest and row.state(self._newest) is PairingState.REMOVED:
                await self._save(other, row._replace(removed=self._newest, is_removed_here=False))

    async def remove(self, node: NodeId) -> None:
        """End a device's authority, on the owner's command."""
        await self._save(node, self._row(node)._replace(removed=self._newest, is_removed_here=True))

    async def adopt_removals(self, beacon: Beacon) -> None:
        """End the authority of the devices that a beacon lists as removed."""
        generations = {key_id(master): number for number, master in enumerate(self._masters)}
        for removal in beacon.removed:
            row, generation = self._row(removal.node), generations.get(removal.value, self._newest)
            if removal.node != self.me:
                await self._save(removal.node, row._replace(removed=max(row.removed, generation)))

    def removals(self) -> tuple[DeviceMention, ...]:
        """Return the removals for this device's beacon."""
        return tuple(
            DeviceMention(node, key_id(self._masters[min(row.removed, self._newest)]))
            for node, row in self.known().items()
            if row.state(self._newest) is PairingState.REMOVED
        )

    async def observe(self, node: NodeId, beacon: Beacon | None, bodies: Sequence[bytes]) -> None:
        """Update a device's row from its log, and adopt its removals if it has the authority."""
        seen = self._from_key_ids(bodies) if beacon is None else self._from_beacon(beacon)
        is_stranger = node not in self.known() and not await self._is_listed(node)
        if is_stranger and (seen.proven < self._newest or self.needs_rotation()):
            return
        row = self._row(node)
        shown = seen.shown if beacon is not None else max(seen.shown, row.proven)
        seen = seen._replace(removed=row.removed, is_removed_here=row.is_removed_here)
        await self._save(node, seen._replace(proven=max(row.proven, seen.proven), shown=shown))
        if beacon is not None and seen.proven == self._newest and await self.may_speak(node):
            await self.adopt_removals(beacon)

    def _from_beacon(self, beacon: Beacon) -> KnownDevice:
        ours = [key_proof(master, beacon.node) for master in self._masters]
        proven = max((number for number, proof in enumerate(ours) if proof in beacon.proofs), default=-1)
        is_rejecting = proven == self._newest and any(removal.node == self.me for removal in beacon.removed)
        return KnownDevice(proven, proven, beacon.proofs[-1] not in ours, beacon.at, is_rejecting=is_rejecting)

    def _from_key_ids(self, bodies: Sequence[bytes]) -> KnownDevice:
        """Guess the keys of a device up to 0.6.0, which has no beacon, from those that its updates name."""
        ours = [key_id(master) for master in self._masters]
        named = [body[1 : 1 + KEY_ID_BYTES] for body in bodies if body.startswith(KIND)]
        if named and named[-1] not in ours:
            return KnownDevice(shown=self._newest, has_other_key=True)
        return KnownDevice(shown=max((number for number, key in enumerate(ours) if key in named), default=-1))

    async def problems(self) -> list[str]:
        """Return why devices do not exchange their changes, or why a removal is not complete."""
        problems = [problem for device in await self.others() if (problem := _describe_split(device))]
        if self.needs_rotation():
            problems.append(ROTATE_AFTER_REMOVAL)
        return problems

    async def report(self) -> list[str]:
        """Pass the problems to `status`, `doctor` and the alerts, and return them."""
        problems = await self.problems() if self.known() else []
        if problems:
            report_failure(self._root, DEVICES_SPLIT, "; ".join(problems))
        else:
            clear_failure(self._root, DEVICES_SPLIT)
        return problems


def _describe_split(device: OtherDevice) -> str:
    cut_off = f"{device.name} and this device no longer share labels, notes and holds"
    if_lost = f"if it is lost, run `lucid-node pair remove {shell_word(device.node.hex()[:12])}`"
    match device.state:
        case PairingState.BEHIND:
            return f"{cut_off}, because the keys were rotated here: run {_OFFER} here and {_ACCEPT} there, or {if_lost}"
        case PairingState.AHEAD:
            return (
                f"{cut_off}, because the keys were rotated there: run {_OFFER} there and {_ACCEPT} here, or {if_lost}"
            )
        case PairingState.DIVERGED:
            return (
                f"{cut_off}, because both rotated their keys: "
                f"run {_OFFER} on one and {_ACCEPT} on the other, or {if_lost}"
            )
        case PairingState.REJECTING:
            return (
                f"{device.name} has removed this device: "
                f"to undo that, rotate the keys there, then run {_OFFER} there and {_ACCEPT} here, or {if_lost}"
            )
        case _:
            return ""
