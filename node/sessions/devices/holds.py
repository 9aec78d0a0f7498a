"""A paired device's duties for its sessions' legal holds: to confirm them, and to report those that came too late."""

from functools import partial
from typing import Final

import trio

from consensus.ids import SessionId
from node.files.failures import clear_failure, report_failure
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.sessions.deletions.queries import DELETIONS
from node.sessions.devices.rescue import HeldReplicas
from node.sessions.devices.roster import DeviceRoster
from node.sessions.id_prefix import find_by_prefix, name_sessions
from node.sessions.index.annotations import Annotations, Change, EntryChanges
from node.sessions.index.catalog_rows import LATE_HOLD
from node.sessions.library import SessionLibrary
from node.sessions.received.rows import RECEIVED, read_received
from node.sessions.records import has_recording, opened_at
from node.sessions.summaries import TABLE as SUMMARIES
from node.sessions.summaries import read_row
from node.store.index import Index
from node.store.index_entry import CONFIRMED_HOLDS, IndexEntry, Whereabouts, hold_id

_BATCH: Final = 512


class HoldWatch:
    """The task that follows the session index on a paired device."""

    def __init__(
        self, library: SessionLibrary, annotations: Annotations, roster: DeviceRoster, rescue: HeldReplicas
    ) -> None:
        self._library = library
        self._annotations = annotations
        self._roster = roster
        self._rescue = rescue
        self._due: dict[SessionId, None] | None = None
        """The sessions to look at. None until the device is paired."""
        self._late = set[SessionId]()
        self._stirred = trio.Event()
        annotations.on_changed = self._on_changed
        rescue.on_kept = self.note

    def wake(self) -> None:
        """Look whether the device has been paired."""
        self._stirred.set()

    def _on_changed(self, changes: EntryChanges) -> None:
        for old, new in changes:
            if entry := new or old:
                self.note(entry.session)

    def note(self, session: SessionId) -> None:
        """Look at a session that has changed or has arrived."""
        if self._due is not None:
            self._due[session] = None
            self._stirred.set()

    async def run(self) -> None:
        """Run until cancelled."""
        while not self._roster.known():
            self._stirred = trio.Event()
            await self._stirred.wait()
        due = self._due = dict[SessionId, None]()
        received = await find_by_prefix(self._library.store, RECEIVED, (), "")
        due |= dict.fromkeys([*await self._annotations.entries(), *await self._rescue.sessions(), *received])
        while True:
            self._stirred = trio.Event()
            while due:
                await self._review([due.popitem()[0] for _ in range(min(_BATCH, len(due)))])
            self._report()
            await self._stirred.wait()

    async def _review(self, sessions: list[SessionId]) -> None:
        names = {device.node: device.name for device in await self._annotations.devices()}
        changes = list[Change]()
        for session in sessions:
            entry = await self._annotations.entry(session) or IndexEntry(session)
            await self._rescue.settle(entry)
            if entry.holds and entry.deletion is not None:
                self._late.add(session)
            else:
                self._late.discard(session)
            changes += self._announcement(entry, names.get(self._roster.me, ""))
        if changes:
            await self._annotations.edit(*changes)

    def _announcement(self, entry: IndexEntry, name: str) -> list[Change]:
        """Return the change that says where an own or a received session is, and confirms its holds.

        Those were stored before this look at the deletions, and a stored hold prevents a deletion.
        """
        store, session = self._library.store, entry.session
        if entry.holds and entry.deletion is None and (deletion := store.peek(DELETIONS, (session,))) is not None:
            # The hold came before the cleanup, which would have announced the deletion and now waits for the release.
            is_withheld = self._library.withholds_deletions()
            return [] if is_withheld else [partial(Index.delete, session=session, deletion=deletion)]
        if not has_recording(store.peek, session) or self._is_anothers_to_announce(entry):
            return []
        started = opened_at(store.peek("sessions", (session,)) or b"")
        summary = read_row((started, session), store.peek(SUMMARIES, (started, session)) or b"")
        length_ms = None if summary is None or summary.ended is None else max(0, summary.ended - started)
        confirmed = b"".join(map(hold_id, entry.holds[-CONFIRMED_HOLDS:]))
        whereabouts = Whereabouts(self._roster.me, name, length_ms, confirmed, *self._origin(session)).to_bytes()
        if entry.dossier == whereabouts:
            return []
        return [partial(Index.start, session=session, started=started, dossier=whereabouts)]

    def _origin(self, session: SessionId) -> tuple[bytes, str]:
        """Return the recorder of a received session and its name, by which the other devices can select it."""
        if (received := read_received(self._library.store.peek(RECEIVED, (session,)))) is None:
            return b"", ""
        return received.recorder, PeerNames(Home(self._library.records.root).names).get(received.recorder.hex())

    def _is_anothers_to_announce(self, entry: IndexEntry) -> bool:
        """Return whether this device has only a second copy. Two devices would overwrite each other without end."""
        is_announced = entry.whereabouts is not None and entry.whereabouts.node != self._roster.me
        is_received = self._library.store.peek(RECEIVED, (entry.session,)) is not None
        return is_received and (is_announced or entry.deletion is not None)

    def _report(self) -> None:
        root = self._library.records.root
        if not self._late:
            clear_failure(root, LATE_HOLD)
            return
        kept = {session for session in self._late if has_recording(self._library.store.peek, session)}
        parts = [f"a legal hold came after its device had deleted the session ({name_sessions(self._late)})"]
        if kept:
            parts.append(
                f"this device keeps its copy of {name_sessions(kept)}, which `lucid-node verify SESSION` checks"
            )
        if kept != self._late:
            parts.append("look for a copy on your other devices, in an archive or in a backup")
        report_failure(
            root, LATE_HOLD, "; ".join([*parts, "releasing the hold ends this alert, and deletes the copies"])
        )
