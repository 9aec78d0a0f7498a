"""The workstation's round: read the receipts, clear what is confirmed from the drop, and write what is owed.

A round keeps nothing in memory for the next. It works out what the drop should contain and makes it so, which also
repairs whatever a power cut, a full disk or another program has done to it.
"""

from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final, NamedTuple

from blake3 import blake3

from consensus.encoding import MalformedError, encode
from consensus.ids import NO_NETWORK, Digest, Millis, SessionId
from consensus.records import pack, unpack
from consensus.signing import verify
from node.alerts.rules import DAY_MS
from node.exits import CheckFailedError
from node.network_spec.membership import former_network_file, network_in
from node.sessions.archive.drop import (
    CHUNKS,
    PARCEL_BYTES_MAX,
    PARCELS,
    RECEIPT_DOMAIN,
    REPORT,
    DeliveryReceipt,
    DropAccess,
    DropReport,
    Parcel,
    receipt_name,
)
from node.sessions.archive.links import DELETED_THERE, Counterpart
from node.sessions.archive.rounds import RoundResult, join_problems, run_rounds
from node.sessions.archive.status import workstation_findings
from node.sessions.calls import ANNOTATIONS, AnnotationsArguments
from node.sessions.deletions.queries import DELETIONS
from node.sessions.export.proof_bundle import bundle, check_records, intact_chunk
from node.sessions.local import LocalSessions
from node.sessions.local_fallback import NodeCaller
from node.sessions.onchain.verdict import anchoring_network, anchors_of
from node.sessions.read_home import open_for_reading
from node.sessions.records import SessionRecords, all_summary_rows, has_own_recording, has_recording, load
from node.sessions.replicas.repair_client import repair_session
from node.store.reading import Reader, has_store
from node.text.console import size
from node.wallet.handover import own_session_secret, to_identity
from pipeline.clock import wall_ms
from pipeline.proofs import archive
from pipeline.proofs.handover_record import Handover, sign_handover
from pipeline.proofs.manifest import Signed
from pipeline.sealing.seal import RecordKey

FOLLOW_MS: Final = 30 * DAY_MS
"""How long a delivered session is watched for the anchors and timestamps that it lacks."""
HEARTBEAT_MS: Final = DAY_MS // 2
_LABEL_BYTES: Final = 8192
"""The room for a parcel's label and its other fields."""
ROUND_SESSIONS: Final = 200
"""The sessions that are in the drop at once. Their parcels are in memory during a round."""


class _Shipment(NamedTuple):
    """What one session needs in the drop."""

    records: SessionRecords
    parcel: Parcel
    name: str
    objects: dict[str, int]
    """The size of each of its objects."""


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

    def run(self, progress: Callable[[int, int], None]) -> RoundResult:
        drop = self._drop
        delivered, shipments = list[SessionId](), list[_Shipment]()
        theirs = drop.record(DropReport, REPORT)
        if has_store(self._local.records.store):
            self._rescan_after_change()
            self._ask_again_after_restore(theirs)
            delivered = [session for receipt in self._receipts() if (session := self._accept(receipt))]
            shipments = self._plan()
        wanted = {name: length for shipment in shipments for name, length in shipment.objects.items()}
        damaged = () if theirs is None else theirs.damaged
        for name in sorted(drop.ours, reverse=True):  # parcels before chunks, so that none lacks its chunks
            if name != REPORT and (name in damaged or name not in wanted):
                drop.remove(name)
        # First, so that the archive hears of a stall even if the disk has no space for a recording.
        stalls = [finding.mend for finding in workstation_findings(self._caller.home, self._link, self._now())]
        drop.report(self._now(), "; ".join(stalls), [], HEARTBEAT_MS)
        self._upload(shipments, progress)
        return RoundResult(self._link.name, tuple(delivered), self._waiting, join_problems(self._problems))

    def _rescan_after_change(self) -> None:
        """Queue what a restore has left out of the queues, and what a new network may anchor late."""
        links, key = self._links, self._link.key
        last = links.last_round("to", key)
        scanned = f"{network_in(self._local.network_file).hex()} {self._caller.home.keys_since()}"
        if last.scanned == scanned:
            return
        with open_for_reading(self._local.records) as reader:
            for started, name, _ in all_summary_rows(reader):
                session = SessionId(name)
                if links.marker("delivered", key, session).exists():
                    links.mark("changed", key, session)
                elif started >= self._link.since and has_own_recording(reader.get, session):
                    links.mark("owed", key, session)
        links.save_round("to", key, replace(last, scanned=scanned), self._now())

    def _ask_again_after_restore(self, report: DropReport | None) -> None:
        """Have a restored archive confirm each session anew. Its receipts then say which recordings it has lost."""
        links, key = self._links, self._link.key
        last = links.last_round("to", key)
        if report is None or report.installation == last.their_installation:
            return
        for session in links.sessions("delivered", key) if last.their_installation else ():
            links.mark("changed", key, session)
            links.mark("delivered", key, session, b"in doubt")
        links.save_round("to", key, replace(last, their_installation=report.installation), self._now())

    def _receipts(self) -> Iterator[DeliveryReceipt]:
        """Yield the receipts for the parcels that are still in the drop. Any other may be a replay."""
        for parcel in [name for name in self._drop.ours if name.startswith(PARCELS)]:
            signed = self._drop.record(Signed, receipt_name(parcel))
            if signed and verify(
                bytes.fromhex(self._link.key), signed.signature, RECEIPT_DOMAIN, NO_NETWORK, signed.body
            ):
                yield unpack(DeliveryReceipt, signed.body)

    def _accept(self, receipt: DeliveryReceipt) -> SessionId | None:
        """Apply a receipt, and return its session if that is now delivered. Each step can be repeated."""
        links, key, session = self._links, self._link.key, receipt.session
        is_answer = receipt.request != 0 and receipt.request == self._request(session)
        if receipt.has_recording:
            links.mark("changed", key, session)
            links.mark("delivered", key, session, receipt.proofs)
        elif receipt.is_deleted:
            links.mark("delivered", key, session, DELETED_THERE)
            with open_for_reading(self._local.records) as reader:
                if is_answer and has_recording(reader.get, session):
                    self._problems.append(f"it has deleted session {session.hex()[:12]}, and does not take it again")
        elif not receipt.request:  # the archive has lost it, as after a restore from an older backup
            links.mark("owed", key, session)
            links.marker("delivered", key, session).unlink(missing_ok=True)
        if is_answer:
            links.marker("owed", key, session).unlink()
        return session if is_answer and receipt.has_recording else None

    def _request(self, session: SessionId) -> int:
        with suppress(FileNotFoundError):
            return max(1, self._links.marker("owed", self._link.key, session).stat().st_mtime_ns)
        return 0

    def _plan(self) -> list[_Shipment]:
        """Return the shipments that fit into the drop: first the small updates, then the oldest recordings."""
        links, link = self._links, self._link
        owed = dict(
            sorted(((one, self._request(one)) for one in links.sessions("owed", link.key)), key=lambda item: item[1])
        )
        changed = {session: 0 for session in links.sessions("changed", link.key) if session not in owed}
        shipments, room, is_full = list[_Shipment](), link.limit, False
        for session, request in (changed | owed).items():
            with open_for_reading(self._local.records) as reader:
                if reader.get("manifests", (session,)) is None:
                    self._forget_if_unopened(reader, session)
                    continue
                self._waiting += bool(request)
                shipment = None if is_full else self._try_shipment(reader, session, request)
            if shipment is None:
                continue
            needed = sum(length + RecordKey.OVERHEAD for length in shipment.objects.values())
            if needed > link.limit:
                self._problems.append(
                    f"session {session.hex()[:12]} has {size(needed)}, but the drop is limited to {size(link.limit)}: "
                    "run `lucid-node archive add KEY --to PLACE --limit SIZE` with a higher limit"
                )
            elif needed > room:
                is_full = True  # smaller ones must not overtake it for ever
            else:
                shipments.append(shipment)
                room -= needed
                in_memory = sum(len(each.parcel.bundle) for each in shipments)
                is_full = len(shipments) >= ROUND_SESSIONS or in_memory > PARCEL_BYTES_MAX
        return shipments

    def _forget_if_unopened(self, reader: Reader, session: SessionId) -> None:
        """Remove the markers of a session whose recorder died before it had stored anything."""
        if reader.get("sessions", (session,)) is None and not self._local.journals.of(session).exists():
            for marker in (self._links.marker(queue, self._link.key, session) for queue in ("owed", "changed")):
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
        proofs = Digest(blake3(encode([level, timestamps, deletion])).digest())
        if not request and self._is_confirmed(session, proofs):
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
        parcel = Parcel(
            records, self._network_file(kept, anchors), "", bool(request) and deletion is None, request, proofs
        )
        name = self._drop.name(PARCELS, encode([session, request, proofs]))
        objects = {self._drop.name(CHUNKS, chunk.file): chunk.size for chunk in kept.chunks if parcel.has_recording}
        return _Shipment(kept, parcel, name, {**objects, name: len(records) + len(parcel.network_file) + _LABEL_BYTES})

    def _is_confirmed(self, session: SessionId, proofs: Digest) -> bool:
        """Return whether the archive has these proofs of a session, or has nothing to which they could belong."""
        return self._links.confirmed(self._link.key, session) in {proofs, DELETED_THERE, None}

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

    def _upload(self, shipments: list[_Shipment], progress: Callable[[int, int], None]) -> None:
        drop, chunks = self._drop, self._local.open_chunks()
        done, total = 0, sum(sum(shipment.objects.values()) for shipment in shipments)
        labels = self._labels([shipment for shipment in shipments if shipment.name not in drop.ours])
        for kept, parcel, name, objects in shipments:
            session = kept.opening.session
            try:
                for chunk in kept.chunks if parcel.has_recording else ():
                    if drop.ours.get(chunk_name := drop.name(CHUNKS, chunk.file)) != chunk.size:
                        drop.put(chunk_name, intact_chunk(chunks, chunk, partial(repair_session, self._local, session)))
                    progress(done := done + chunk.size, total)
            except CheckFailedError as error:
                self._problems.append(f"session {session.hex()[:12]} cannot be delivered: {error}")
                continue
            if name not in drop.ours:
                drop.put(name, pack(replace(parcel, label=labels.get(session.hex(), ""))))
            progress(done := done + objects[name], total)

    def _labels(self, shipments: list[_Shipment]) -> dict[str, str]:
        sessions = [each.records.opening.session.hex() for each in shipments if each.parcel.has_recording]
        entries = self._caller.ask(ANNOTATIONS, AnnotationsArguments(sessions=sessions))["sessions"] if sessions else []
        return {entry["session"]: entry["label"] for entry in entries}
