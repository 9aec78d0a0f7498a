"""The archive's round: import each parcel that has arrived completely, and sign what can be played of it then."""

from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from functools import cache, partial

from consensus.encoding import MalformedError
from consensus.ids import NO_NETWORK, Millis, SessionId
from consensus.records import pack, unpack
from node.admin_log.entries import NODE, SUCCEEDED, AdminEvent
from node.admin_log.writer import AdminLog
from node.exits import CheckFailedError, CommandError, UnavailableError
from node.home.trial_restore import is_restored
from node.sessions.archive.drop import (
    CHUNKS,
    PARCELS,
    RECEIPT_DOMAIN,
    RECEIPTS,
    REPORT,
    TALLY,
    DeliveryReceipt,
    DropAccess,
    DropReport,
    DropTally,
    Parcel,
    receipt_name,
)
from node.sessions.archive.labels import follow_label
from node.sessions.archive.links import ALL_SOURCES, Counterpart, Round
from node.sessions.archive.notices import open_erasure, publish_notices
from node.sessions.archive.rounds import RoundResult, join_problems, run_rounds, stored_row
from node.sessions.archive.sending import HEARTBEAT_MS
from node.sessions.archive.status import source_totals
from node.sessions.calls import APPLY_DELETION, ApplyDeletionArguments
from node.sessions.deletions.authority import own_deletion
from node.sessions.deletions.queries import DELETIONS
from node.sessions.local import LocalSessions
from node.sessions.local_fallback import NodeCaller
from node.sessions.received.intake import (
    IncomingSession,
    Intake,
    NoRecordingError,
    OtherVersionError,
    RemovedSessionError,
    ShorterVersionError,
    has_session,
    take_in,
    verify_records,
)
from node.sessions.received.playable import is_playable
from node.sessions.received.rows import RECEIVED, read_received
from node.sessions.records import HOLDS
from node.text.console import format_count, size
from pipeline.clock import wall_ms
from pipeline.proofs.archive import DELETION, entries
from pipeline.proofs.bundle import Verdict
from pipeline.proofs.deletion import verify_deletion
from pipeline.proofs.handover_record import Recipient
from pipeline.proofs.manifest import Chunk, Signed


class _IncompleteError(UnavailableError):
    """A parcel or one of its chunks has not arrived, or not intact."""


def collect(
    caller: NodeCaller,
    now: Callable[[], Millis] = wall_ms,
    progress: Callable[[int, int], None] = lambda _done, _total: None,
    only: str | None = None,
) -> list[RoundResult]:
    """Run a round with every source, or with `only` the one of a key. Blocks; raises CommandError."""

    @cache
    def used() -> Counter[str]:
        return Counter({key: totals.size for key, totals in source_totals(caller.home).items()})

    request = LocalSessions.of(caller.home).links.collection_request
    is_requested = request.exists()
    results = run_rounds(
        caller, "from", now, lambda link, drop: _Collection(caller, link, drop, used, progress).run(now), only
    )
    if is_requested:
        request.unlink(missing_ok=True)
    return results


class _Collection:
    """One round with one source. `used` returns the space of each source, which an idle round never needs."""

    def __init__(
        self,
        caller: NodeCaller,
        link: Counterpart,
        drop: DropAccess,
        used: Callable[[], Counter[str]],
        progress: Callable[[int, int], None],
    ) -> None:
        self._caller = caller
        self._local = LocalSessions.of(caller.home)
        self._get = partial(stored_row, self._local)
        self._link = link
        self._drop = drop
        self._used = used
        self._progress = progress
        self._added = list[SessionId]()
        self._repaired = list[SessionId]()
        self._damaged = list[str]()

    def run(self, now: Callable[[], Millis]) -> RoundResult:
        drop, links, key = self._drop, self._local.links, self._link.key
        installation = self._installation(now())
        report = drop.record(DropReport, REPORT, own=True)
        are_outdated = report is not None and report.installation != installation
        parcels = {receipt_name(name): name for name in drop.names(PARCELS)}
        for name in drop.names(RECEIPTS, own=True):
            if are_outdated or name not in parcels or not self._is_still_true(name):
                drop.remove(name)
        unanswered = {receipt: name for receipt, name in parcels.items() if receipt not in drop.ours}
        count_round = cache(lambda: self._count_round(now()))
        if TALLY not in drop.ours:
            count_round()
        problems, incomplete = list[str](), 0
        for receipt, name in unanswered.items():
            try:
                answer = self._take(name)
                count_round()
                self._answer(receipt, answer)
            except _IncompleteError:
                incomplete += 1
            except CommandError as error:
                problems.append(str(error))
        if incomplete:
            problems.append(f"{format_count(incomplete, 'delivery has', 'deliveries have')} not arrived completely yet")
        waiting = sum(receipt not in drop.ours for receipt in unanswered)
        links.save_round("from", key, replace(links.last_round("from", key), waiting=waiting), now())
        drop.report(now(), join_problems(problems), self._damaged, HEARTBEAT_MS, installation)
        if is_restored(self._caller.home.backups) or links.last_round("from", ALL_SOURCES).rolled_back:
            drop.announce_restore(self._caller.unlock().identity, installation)
        publish_notices(self._caller, key, drop, count_round)
        return RoundResult(
            self._link.name, tuple(self._added), incomplete, join_problems(problems), tuple(self._repaired)
        )

    def _installation(self, now: Millis) -> int:
        """Return a number that grows when this archive is restored, or when an earlier copy of it is put back."""
        links, key = self._local.links, self._link.key
        last, tally = links.last_round("from", key), self._drop.record(DropTally, TALLY, own=True)
        if tally is not None and tally.rounds > last.tally:
            links.save_round("from", ALL_SOURCES, Round(rolled_back=now), now)
            links.save_round("from", key, replace(last, tally=tally.rounds), now)
        return max(self._caller.home.keys_since(), links.last_round("from", ALL_SOURCES).rolled_back)

    def _count_round(self, now: Millis) -> None:
        """Raise the tally, first on this disk, so that a power cut does not look like a restore."""
        links, key = self._local.links, self._link.key
        last = links.last_round("from", key)
        links.save_round("from", key, replace(last, tally=last.tally + 1), now)
        self._drop.put(TALLY, pack(DropTally(last.tally + 1)))

    def _is_still_true(self, name: str) -> bool:
        """Return whether a receipt in the drop is intact, and nothing is known to have changed since."""
        signed = self._drop.record(Signed, name, own=True)
        if signed is None:
            return False
        receipt = unpack(DeliveryReceipt, signed.body)
        if (receipt.has_recording or receipt.is_deleted) and not has_session(self._caller, receipt.session):
            return False
        is_news = self._local.links.marker("news", self._link.key, receipt.session).exists()
        if receipt.has_recording and is_news:
            return is_playable(self._local, self._caller.unlock(), receipt.session)
        return not receipt.is_deleted or self._get(DELETIONS, (receipt.session,)) is not None

    def _answer(self, name: str, receipt: DeliveryReceipt) -> None:
        body = pack(receipt)
        self._drop.put(name, pack(Signed(body, self._caller.unlock().identity.sign(RECEIPT_DOMAIN, NO_NETWORK, body))))

    def _take(self, name: str) -> DeliveryReceipt:
        """Import a parcel, and return its receipt. Raises CommandError."""
        if (parcel := self._drop.record(Parcel, name)) is None:
            self._damaged.append(name)
            raise _IncompleteError(name)
        try:
            verdict = verify_records(memoryview(parcel.bundle))
        except CheckFailedError as error:
            raise CheckFailedError(f"a delivery was refused: {error}") from error
        assert verdict.opening is not None
        session = verdict.opening.session
        try:
            if self._needs_no_chunks(parcel, verdict):
                parcel = replace(parcel, has_recording=False)
            self._import(parcel, verdict)
            return self._receipt(parcel, verdict)
        except _IncompleteError:
            raise
        except CommandError as error:
            raise CheckFailedError(f"session {session.hex()[:12]} was refused: {error}") from error

    def _needs_no_chunks(self, parcel: Parcel, verdict: Verdict) -> bool:
        """Return whether the library can play a parcel whose chunks are gone, as after an interrupted clearing."""
        assert verdict.opening is not None
        session = verdict.opening.session
        if self._has_arrived(parcel, verdict) or self._get("manifests", (session,)) != verdict.signed[1]:
            return False
        return is_playable(self._local, self._caller.unlock(), session)

    def _receipt(self, parcel: Parcel, verdict: Verdict) -> DeliveryReceipt:
        """Return what the library has of a parcel's session now. Raises CheckFailedError if it should have more."""
        assert verdict.opening is not None
        session, links, key = verdict.opening.session, self._local.links, self._link.key
        is_doubted = parcel.has_recording or links.marker("news", key, session).exists()
        has_recording = is_playable(self._local, self._caller.unlock(), session, read_offloaded=is_doubted)
        is_erased = own_deletion(self._get, session) is not None
        if parcel.has_recording and not (has_recording or is_erased):
            raise CheckFailedError("the library's copy cannot be played, and this delivery does not repair it")
        if has_recording and parcel.label and follow_label(self._caller, key, session, parcel.label):
            self._log("label", session)
        origin = read_received(self._get(RECEIVED, (session,)))
        has_forgotten = origin is not None and bool(origin.source_deletion) and verdict.deletion is None
        if has_forgotten or (is_erased and not parcel.erasure):
            links.mark("news", key, session)
        has_only_records = verdict.deletion is not None and self._get(DELETIONS, (session,)) is not None
        return DeliveryReceipt(session, parcel.request, parcel.proofs, has_recording, is_erased or has_only_records)

    def _import(self, parcel: Parcel, verdict: Verdict) -> None:
        """Add to the library what it lacks of a verified parcel, unless it has decided against that."""
        assert verdict.opening is not None
        session, holder = verdict.opening.session, self._holder(verdict)
        erasure = self._returned_deletion(parcel, verdict, holder)
        if own_deletion(self._get, session) is not None:
            return
        if not self._has_arrived(parcel, verdict):
            raise _IncompleteError("a chunk is missing")
        needed = len(parcel.bundle) + sum(chunk.size for chunk in verdict.chunks if parcel.has_recording)
        deletion = b"".join(entry.data for entry in entries(memoryview(parcel.bundle)) if entry.name == DELETION)
        read = self._read if parcel.has_recording and not erasure else None
        incoming = IncomingSession(verdict, holder, read, parcel.network_file, parcel.label, deletion, erasure)
        try:
            intake = take_in(self._caller, incoming, self._progress, lambda: self._check_space(needed))
        except (NoRecordingError, RemovedSessionError):
            return
        except OtherVersionError as error:
            if parcel.has_recording and not isinstance(error, ShorterVersionError):
                raise
            self._log("other version", session)
            return
        self._note_intake(incoming, intake, needed)

    def _note_intake(self, incoming: IncomingSession, intake: Intake, needed: int) -> None:
        """Log and count what an import has done."""
        is_new = intake.outcome == "added"
        if incoming.source_deletion and intake.outcome != "unchanged":
            self._log("source deleted", intake.session)
        elif is_new:
            self._log("delete" if incoming.own_deletion else "receive", intake.session)
        if is_new:
            self._used()[self._link.key] += needed
        if is_new and incoming.read is not None:
            self._added.append(intake.session)
        if intake.is_repaired:
            self._repaired.append(intake.session)

    def _returned_deletion(self, parcel: Parcel, verdict: Verdict, holder: Recipient) -> bytes:
        """Apply this archive's deletion in a parcel. Return it instead if the library lacks the session's records."""
        assert verdict.opening is not None
        assert verdict.manifest is not None
        session = verdict.opening.session
        if not (signed := open_erasure(self._caller.unlock(), session, parcel.erasure)):
            return b""
        try:
            verify_deletion(signed, verdict.opening, verdict.manifest, holder.key)
            fits = True
        except MalformedError:  # it is about another version of the session
            fits = False
        if not has_session(self._caller, session):
            return signed if fits else b""
        is_deleted = self._caller.ask(APPLY_DELETION, ApplyDeletionArguments(deletion=signed.hex()))["deleted"]
        is_due = (
            fits and self._get("manifests", (session,)) == verdict.signed[1] and self._get(HOLDS, (session,)) is None
        )
        if is_due and not is_deleted:  # a receipt would make the source forget the deletion
            raise UnavailableError("its deletion waits until the running node has asked the paired devices for holds")
        return b""

    def _holder(self, verdict: Verdict) -> Recipient:
        """Return the session's secret as it is sealed for this archive, if the source has recorded the session."""
        assert verdict.opening is not None
        me = self._caller.unlock().identity.public
        recipients = {each.key: each for each in verdict.handover.recipients} if verdict.handover else {}
        if verdict.opening.identity.hex() != self._link.key or me not in recipients:
            raise CheckFailedError(f"{self._link.name} did not record it, or did not encrypt it for this archive")
        return recipients[me]

    def _has_arrived(self, parcel: Parcel, verdict: Verdict) -> bool:
        """Return whether all chunks of a parcel are listed with their full sizes."""
        drop, chunks = self._drop, verdict.chunks if parcel.has_recording else ()
        return all(drop.theirs.get(drop.name(CHUNKS, chunk.file)) == chunk.size for chunk in chunks)

    def _check_space(self, needed: int) -> None:
        link = self._link
        if self._used()[link.key] + needed > link.limit:
            raise UnavailableError(
                f"{link.name} has used up its {size(link.limit)} in the archive, or would exceed it: "
                "delete sessions there, or run `lucid-node archive accept NAME KEY --from PLACE --limit SIZE` there "
                "with a higher limit"
            )

    def _log(self, action: str, session: SessionId) -> None:
        event = AdminEvent(NODE, NODE, action, SUCCEEDED, {"session": session.hex(), "node": self._link.key})
        AdminLog(self._caller.home.admin_log, self._caller.unlock().identity).try_append(event)

    def _read(self, chunk: Chunk) -> bytes:
        name = self._drop.name(CHUNKS, chunk.file)
        if (sealed := self._drop.get(name, chunk.size)) is None:
            self._damaged.append(name)
            raise _IncompleteError(name)
        return sealed
