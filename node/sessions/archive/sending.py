"""The workstation's round: read the archive's answers, clear what is settled from the drop, and write what is owed.

A round keeps nothing in memory for the next. It works out what the drop should contain and writes what is missing,
which also repairs whatever a power cut, a full disk or another program has done to it.
"""

from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final, NamedTuple

from consensus.encoding import MalformedError, encode
from consensus.ids import Digest, Millis, SessionId
from consensus.records import pack
from consensus.time_units import DAY_MS
from node.exits import CheckFailedError
from node.network_spec.membership import former_network_file, network_in
from node.sessions.archive.answers import ArchiveAnswers
from node.sessions.archive.clearing import DropClearing
from node.sessions.archive.drop import (
    CHUNKS,
    PARCEL_BYTES_MAX,
    REPORT,
    DropAccess,
    DropReport,
    Parcel,
)
from node.sessions.archive.labels import proofs_digest, queue_new_labels, read_labels
from node.sessions.archive.links import DELETED_THERE, IN_DOUBT, LOST_THERE, Counterpart
from node.sessions.archive.rescans import ask_again_after_restore, notice_being_forgotten, rescan_after_change
from node.sessions.archive.rounds import RoundResult, join_problems, run_rounds
from node.sessions.archive.status import has_begun, workstation_findings
from node.sessions.deletions.queries import DELETIONS
from node.sessions.export.proof_bundle import bundle, check_records, intact_chunk
from node.sessions.local import LocalSessions
from node.sessions.local_fallback import NodeCaller
from node.sessions.onchain.verdict import anchoring_network, anchors_of
from node.sessions.read_home import open_for_reading
from node.sessions.records import SessionRecords, load
from node.sessions.replicas.repair_client import repair_session
from node.store.reading import Reader, has_store
from node.text.console import size
from node.wallet.handover import own_session_secret, to_identity
from pipeline.clock import wall_ms
from pipeline.proofs import archive
from pipeline.proofs.handover_record import Handover, sign_handover
from pipeline.sealing.seal import RecordKey

FOLLOW_MS: Final = 30 * DAY_MS
"""How long a delivered session is watched for the anchors and timestamps that it lacks."""
HEARTBEAT_MS: Final = DAY_MS // 2
_LABEL_BYTES: Final = 8192
"""The room for a parcel's label and its other fields."""
ROUND_SESSIONS: Final = 200
"""The recordings, and the updates, that are in the drop at once. Their parcels are in memory during a round."""


class _Shipment(NamedTuple):
    """What one session needs in the drop."""

    records: SessionRecords
    parcel: Parcel
    name: str
    objects: dict[str, int]
    """The size of each of its objects."""


def _space_of(shipment: _Shipment) -> int:
    return sum(length + RecordKey.OVERHEAD for length in shipment.objects.values())


def deliver(
    caller: NodeCaller,
    now: Callable[[], Millis] = wall_ms,
    progress: Callable[[int, int], None] = lambda _done, _total: None,
) -> list[RoundResult]:
    """Run a round with every archive. Blocks; raises CommandError."""
    return run_rounds(caller, "to", now, lambda link, drop: _Delivery(caller, link, drop, now).run(progress))


class _Delivery:
    """One round with one archive."""

    def __init__(self, caller: NodeCaller, link: Counterpart, drop: DropAccess, now: Callable[[], Millis]) -> None:
        self._caller = caller
        self._local = LocalSessions.of(caller.home)
        self._links = self._local.links
        self._link = link
        self._drop = drop
        self._now = now
        self._problems = list[str]()
        self._waiting = 0
        self._labels = dict[SessionId, str]()

    def run(self, progress: Callable[[int, int], None]) -> RoundResult:
        drop = self._drop
        theirs = drop.record(DropReport, REPORT)
        damaged = () if theirs is None else theirs.damaged
        answers = ArchiveAnswers(self._caller, self._link, drop)
        shipments = list[_Shipment]()
        rescan_after_change(self._caller.home, self._link, drop, self._now())
        ask_again_after_restore(self._links, self._link.key, theirs, self._now())
        answers.read()
        if forgotten := notice_being_forgotten(self._links, self._link.key, drop, self._now()):
            self._problems.append(forgotten)
        clearing = DropClearing(self._local, self._link.key, drop, answers.receipts, damaged)
        if has_store(self._local.records.store):
            answers.apply_undone_deletions()
            queue_new_labels(self._caller, self._link.key, self._now())
            shipments = self._plan()
        wanted = {shipment.name: shipment.records for shipment in shipments}
        with_recording = [shipment.name for shipment in shipments if shipment.parcel.has_recording]
        clearing.clear(wanted, with_recording)
        # First, so that the archive hears of a stall even if the disk has no space for a recording.
        stalls = [finding.message for finding in workstation_findings(self._caller.home, self._link, self._now())]
        drop.report(self._now(), "; ".join(stalls), [], HEARTBEAT_MS)
        ready = [shipment for shipment in shipments if not clearing.has_other_version(shipment.records)]
        self._upload(ready, damaged, progress)
        clearing.clear(wanted, with_recording)
        last = self._links.last_round("to", self._link.key)
        self._links.save_round("to", self._link.key, replace(last, waiting=clearing.count_kept()), self._now())
        problem = join_problems([*answers.problems, *self._problems])
        return RoundResult(self._link.name, tuple(answers.delivered), self._waiting, problem)

    def _plan(self) -> list[_Shipment]:
        """Return the shipments that fit into the drop: first the small updates, then the oldest recordings."""
        links, key = self._links, self._link.key
        owed = {session: links.stamp("owed", key, session) for session in links.sessions("owed", key)}
        updated = [*links.sessions("changed", key), *links.sessions("asked", key)]
        self._labels = read_labels(self._caller, [*owed, *updated])
        updates = self._fit({session: 0 for session in updated if session not in owed}, self._link.limit // 2)
        room = self._link.limit - sum(map(_space_of, updates))
        return updates + self._fit(dict(sorted(owed.items(), key=lambda item: item[1])), room)

    def _fit(self, requests: dict[SessionId, int], room: int) -> list[_Shipment]:
        """Return the shipments of the first sessions, up to the limits of the drop and of the memory."""
        link, shipments, is_full = self._link, list[_Shipment](), False
        for session, request in requests.items():
            with open_for_reading(self._local.records) as reader:
                if reader.get("manifests", (session,)) is None:
                    self._waiting += bool(request) and has_begun(self._local, reader.get, session)
                    self._forget_if_unopened(reader, session)
                    continue
                self._waiting += bool(request) or self._links.confirmed(link.key, session) == IN_DOUBT
                shipment = None if is_full else self._try_shipment(reader, session, request)
            if shipment is None:
                continue
            if (needed := _space_of(shipment)) > link.limit:
                self._problems.append(
                    f"session {session.hex()[:12]} has {size(needed)}, but the drop is limited to {size(link.limit)}: "
                    "run `lucid-node archive add KEY --to PLACE --limit SIZE` with a higher limit"
                )
            elif needed > room and (request or shipments):
                is_full = True  # smaller ones must not overtake it for ever
            else:
                shipments.append(shipment)
                room -= needed
                in_memory = sum(len(each.parcel.bundle) for each in shipments)
                is_full = len(shipments) >= ROUND_SESSIONS or in_memory > PARCEL_BYTES_MAX // 2
        return shipments

    def _forget_if_unopened(self, reader: Reader, session: SessionId) -> None:
        """Remove the markers of a session whose recorder died before it had stored anything."""
        if reader.get("sessions", (session,)) is None and not self._local.journals.of(session).exists():
            for marker in (
                self._links.marker(queue, self._link.key, session) for queue in ("owed", "changed", "asked")
            ):
                with suppress(FileNotFoundError):
                    if self._now() - marker.stat().st_mtime * 1000 > FOLLOW_MS:  # until then a restore may bring it
                        marker.unlink()

    def _try_shipment(self, reader: Reader, session: SessionId, request: int) -> _Shipment | None:
        try:
            return self._shipment(reader, session, request)
        except (CheckFailedError, MalformedError) as error:
            self._problems.append(f"session {session.hex()[:12]} cannot be delivered: {error}")
            return None

    def _shipment(self, reader: Reader, session: SessionId, request: int) -> _Shipment | None:
        """Return what a closed session needs in the drop, or None if the archive has all of it."""
        local, secrets = self._local, self._caller.unlock()
        kept = load(reader, session)
        assert kept is not None
        lacks_timestamps = local.timestamps.is_pending(session)  # before they are read, in case the last one arrives
        anchors, deletion = anchors_of(local, session, reader)[0], reader.get(DELETIONS, (session,))
        level, timestamps = check_records(local, kept, anchors, deletion), local.timestamps.load(kept).encoded
        label = "" if deletion else self._labels.get(session, "")
        proofs = proofs_digest(session, encode([level, timestamps, deletion]), label)
        question = self._links.stamp("asked", self._link.key, session)
        if not request and not question and self._is_confirmed(session, proofs):
            self._stop_watching(
                session,
                is_complete=not lacks_timestamps and (level == "final" or not local.network_file.exists()),
                is_deleted=deletion is not None,
            )
            return None
        recipient = to_identity(own_session_secret(secrets, kept.opening), bytes.fromhex(self._link.key))
        handover = sign_handover(Handover(session, (recipient,)), secrets.identity, kept.opening)
        files = zip(archive.OPTIONAL_FILES, (anchors, deletion, handover, timestamps), strict=True)
        records = b"".join(bundle(kept, {name: data for name, data in files if data is not None}, None))
        if len(records) > PARCEL_BYTES_MAX - (8 << 20):
            raise CheckFailedError("its records are too large for the drop: export it, and import it on the archive")
        erasure = self._links.read("erased", self._link.key, session) or b""
        has_chunks = bool(request) and deletion is None
        parcel = Parcel(records, self._network_file(kept, anchors), label, has_chunks, request, proofs, erasure)
        name = self._drop.parcel_name(session, request, proofs, question)
        objects = {self._drop.name(CHUNKS, chunk.file): chunk.size for chunk in kept.chunks if parcel.has_recording}
        return _Shipment(kept, parcel, name, {**objects, name: len(records) + len(parcel.network_file) + _LABEL_BYTES})

    def _is_confirmed(self, session: SessionId, proofs: Digest) -> bool:
        """Return whether the archive has these proofs of a session, or has nothing to which they could belong."""
        return self._links.confirmed(self._link.key, session) in {proofs, DELETED_THERE, LOST_THERE, None}

    def _stop_watching(self, session: SessionId, *, is_complete: bool, is_deleted: bool) -> None:
        marker = self._links.marker("changed", self._link.key, session)
        if is_complete or abs(self._now() - marker.stat().st_mtime * 1000) > FOLLOW_MS:
            marker.unlink()
            with open_for_reading(self._local.records) as reader:
                if (reader.get(DELETIONS, (session,)) is not None) != is_deleted:  # its marker was the one just removed
                    self._links.note_change(session)

    def _network_file(self, kept: SessionRecords, anchors: bytes | None) -> bytes:
        local = self._local
        terms = None if anchors is None else anchoring_network(local, anchors, kept.opening.network)
        if terms is None:
            return b""
        is_current = terms.network == network_in(local.network_file)
        return (
            local.network_file if is_current else former_network_file(local.former_networks, terms.network)
        ).read_bytes()

    def _upload(
        self, shipments: list[_Shipment], damaged: Collection[str], progress: Callable[[int, int], None]
    ) -> None:
        """Write what the drop lacks, and what the archive has found damaged, in the place of that."""
        drop, chunks = self._drop, self._local.open_chunks()
        done, total = 0, sum(sum(shipment.objects.values()) for shipment in shipments)
        for kept, parcel, name, objects in shipments:
            session = kept.opening.session
            try:
                for chunk in kept.chunks if parcel.has_recording else ():
                    chunk_name = drop.name(CHUNKS, chunk.file)
                    if chunk_name in damaged or drop.ours.get(chunk_name) != chunk.size:
                        drop.put(chunk_name, intact_chunk(chunks, chunk, partial(repair_session, self._local, session)))
                    progress(done := done + chunk.size, total)
            except CheckFailedError as error:
                self._problems.append(f"session {session.hex()[:12]} cannot be delivered: {error}")
                continue
            if name in damaged or name not in drop.ours:
                drop.put(name, pack(parcel))
            progress(done := done + objects[name], total)
