"""A daemon's side of the beacons, and its log of the legal holds that other devices release."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

import trio

from consensus.ids import Millis, NodeId
from node.admin_log.entries import NODE, SUCCEEDED, AdminEvent
from node.sessions.devices.beacon import Beacon, DeviceMention, key_proof, read_beacon, seal_beacon
from node.sessions.devices.hearing import Hearing
from node.sessions.devices.roster import DeviceRoster, PairingState
from node.sessions.index.annotations import Annotations, EntryChanges
from node.sessions.library import SessionLibrary
from node.store.index_entry import IndexEntry, Remark


class DeviceExchange:
    """What node/sessions/index/sync needs to speak with the owner's other devices."""

    def __init__(self, library: SessionLibrary, annotations: Annotations, now: Callable[[], Millis]) -> None:
        self._library = library
        self._annotations = annotations
        self._now = now
        self.roster = DeviceRoster(library, annotations)
        self.hearing = Hearing(self.roster, now, annotations.wake_log)
        self.published: Beacon | None = None
        """The beacon that was last written to the log, without its time."""
        self._questions = dict[NodeId, bytes]()
        self.on_observed: Callable[[], None] = lambda: None

    def next_beacon(self) -> Beacon | None:
        """Return the beacon to publish, or None if nothing has changed or this device is not paired."""
        if not self.roster.known():
            return None
        me = self.roster.me
        proofs = tuple(key_proof(master, me) for master in self._library.secrets.masters)
        answers = tuple(DeviceMention(*item) for item in sorted(self._questions.items()))
        beacon = Beacon(me, proofs, self.hearing.question, answers, self.roster.removals(), Millis(0))
        return None if beacon == self.published else beacon

    def seal(self, beacon: Beacon) -> bytes:
        """Return a beacon as a message of the log, with the present time."""
        return seal_beacon(replace(beacon, at=self._now()), self._library.secrets.masters[0])

    async def observe(self, author: NodeId, bodies: Sequence[bytes]) -> Beacon | None:
        """Update the roster from another node's log, and return the beacon in it."""
        beacon = read_beacon(author, bodies, self._library.secrets.masters[0])
        await self.roster.observe(author, beacon, bodies)
        self.on_observed()
        return beacon

    async def recall(self, own_bodies: Sequence[bytes]) -> None:
        """Adopt the removals in this device's own log, which a restore from an older copy has forgotten."""
        for body in own_bodies:
            if (beacon := read_beacon(self.roster.me, [body], self._library.secrets.masters[0])) is not None:
                await self.roster.adopt_removals(beacon)

    def converse(self, beacon: Beacon, *, is_complete: bool) -> None:
        """Answer a device's question, and note its answer if all of its log has been merged."""
        if self.roster.state(beacon.node) is not PairingState.CONNECTED:
            return  # one of the two cannot read the other's holds
        if len(beacon.question) == 8 and self._questions.get(beacon.node) != beacon.question:
            self._questions[beacon.node] = beacon.question
            self._annotations.wake_log()
        for answer in beacon.answers:
            if answer.node == self.roster.me and is_complete:
                self.hearing.note_answer(beacon.node, answer.value)

    async def log_releases(self, author: NodeId, changes: EntryChanges) -> None:
        """Log the holds that a device's updates release. That precedes their commit, so a crash loses no entry."""
        for old, new in changes:
            for details in _releases(old, new):
                event = AdminEvent(NODE, NODE, "release", SUCCEEDED, {**details, "device": author.hex()})
                await trio.to_thread.run_sync(self._library.admin_log.try_append, event)


def _releases(old: IndexEntry | None, new: IndexEntry | None) -> Iterator[dict[str, str]]:
    """Yield the details of each release. A deletion that arrives with it has erased who made it, and why."""
    if new is None:
        return
    old = old or IndexEntry(new.session)
    released = {Remark(one.at, one.reason): one for one in new.released_holds if one not in old.released_holds}
    for hold in {**released, **{hold: None for hold in old.holds if hold not in new.holds}}:
        details = {"session": new.session.hex(), "hold": hold.text}
        if (release := released.get(hold)) is not None:
            details |= {"reason": release.release_reason, "released_by": release.released_by}
        yield details
