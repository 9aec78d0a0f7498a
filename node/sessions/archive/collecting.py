"""The archive's round: import each parcel that has arrived completely, and only then sign its receipt."""

from collections import Counter
from collections.abc import Callable
from functools import cache

from consensus.ids import NO_NETWORK, Millis, SessionId
from consensus.records import pack, unpack
from node.admin_log.entries import NODE, SUCCEEDED, AdminEvent
from node.admin_log.writer import AdminLog
from node.exits import CheckFailedError, CommandError, UnavailableError
from node.sessions.archive.drop import (
    CHUNKS,
    PARCELS,
    RECEIPT_DOMAIN,
    RECEIPTS,
    DeliveryReceipt,
    DropAccess,
    Parcel,
    receipt_name,
)
from node.sessions.archive.links import Counterpart
from node.sessions.archive.rounds import RoundResult, join_problems, run_rounds
from node.sessions.archive.sending import HEARTBEAT_MS
from node.sessions.archive.status import source_totals
from node.sessions.local_fallback import NodeCaller
from node.sessions.received.intake import (
    IncomingSession,
    NoRecordingError,
    RemovedSessionError,
    has_session,
    take_in,
    verify_records,
)
from node.text.console import format_count, size
from pipeline.clock import wall_ms
from pipeline.proofs.archive import DELETION, entries
from pipeline.proofs.bundle import Verdict
from pipeline.proofs.handover_record import Recipient
from pipeline.proofs.manifest import Chunk, Signed


class _IncompleteError(UnavailableError):
    """A parcel or one of its chunks has not arrived, or not intact."""


def collect(
    caller: NodeCaller,
    now: Callable[[], Millis] = wall_ms,
    progress: Callable[[int, int], None] = lambda _done, _total: None,
) -> list[RoundResult]:
    """Run a round with every source. Blocks; raises CommandError."""

    @cache
    def used() -> Counter[str]:
        return Counter({key: totals.size for key, totals in source_totals(caller.home).items()})

    return run_rounds(caller, "from", now, lambda link, drop: _Collection(caller, link, drop, used, progress).run(now))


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
        self._link = link
        self._drop = drop
        self._used = used
        self._progress = progress
        self._added = list[SessionId]()
        self._damaged = list[str]()

    def run(self, now: Callable[[], Millis]) -> RoundResult:
        drop = self._drop
        parcels = {receipt_name(name): name for name in sorted(drop.theirs) if name.startswith(PARCELS)}
        for name in [name for name in drop.ours if name.startswith(RECEIPTS) and name not in parcels]:
            drop.remove(name)
        problems, incomplete = list[str](), 0
        for receipt, name in parcels.items():
            try:
                if not self._is_answered(receipt):
                    self._answer(receipt, self._take(name))
            except _IncompleteError:
                incomplete += 1
            except CommandError as error:
                problems.append(str(error))
        if incomplete:
            problems.append(f"{format_count(incomplete, 'delivery has', 'deliveries have')} not arrived completely yet")
        drop.report(now(), join_problems(problems), self._damaged, HEARTBEAT_MS, self._caller.home.keys_since())
        return RoundResult(self._link.name, tuple(self._added), incomplete, join_problems(problems))

    def _is_answered(self, name: str) -> bool:
        """Return whether an intact receipt is in the drop, and is still true. A restore may have undone it."""
        signed = self._drop.record(Signed, name, own=True)
        if signed is None:
            return False
        receipt = unpack(DeliveryReceipt, signed.body)
        return not (receipt.has_recording or receipt.is_deleted) or has_session(self._caller, receipt.session)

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
            has_recording = self._import(parcel, verdict)
        except RemovedSessionError:
            return DeliveryReceipt(session, parcel.request, parcel.proofs, has_recording=False, is_deleted=True)
        except _IncompleteError:
            raise
        except CommandError as error:
            raise CheckFailedError(f"session {session.hex()[:12]} was refused: {error}") from error
        is_deleted = not has_recording and verdict.deletion is not None
        return DeliveryReceipt(session, parcel.request, parcel.proofs, has_recording, is_deleted)

    def _import(self, parcel: Parcel, verdict: Verdict) -> bool:
        """Import a verified parcel, and return whether the library has its recording."""
        assert verdict.opening is not None
        session, holder = verdict.opening.session, self._holder(verdict)
        needed = self._arrived_bytes(parcel, verdict)
        deletion = b"".join(entry.data for entry in entries(memoryview(parcel.bundle)) if entry.name == DELETION)
        read = self._read if parcel.has_recording else None
        incoming = IncomingSession(verdict, holder, read, parcel.network_file, parcel.label, deletion)
        try:
            outcome = take_in(self._caller, incoming, self._progress, lambda: self._check_space(needed)).outcome
        except NoRecordingError:
            return False
        is_new = outcome == "added"
        if is_new or (deletion and outcome == "updated"):
            self._log("source deleted" if deletion else "receive", session)
        if is_new:
            self._used()[self._link.key] += needed
            self._added += [session] if parcel.has_recording else []
        return parcel.has_recording or not is_new

    def _holder(self, verdict: Verdict) -> Recipient:
        """Return the session's secret as it is sealed for this archive, if the source has recorded the session."""
        assert verdict.opening is not None
        me = self._caller.unlock().identity.public
        recipients = {each.key: each for each in verdict.handover.recipients} if verdict.handover else {}
        if verdict.opening.identity.hex() != self._link.key or me not in recipients:
            raise CheckFailedError(f"{self._link.name} did not record it, or did not encrypt it for this archive")
        return recipients[me]

    def _arrived_bytes(self, parcel: Parcel, verdict: Verdict) -> int:
        """Return the size of a delivery, if all its chunks are listed with their full sizes."""
        drop, chunks = self._drop, verdict.chunks if parcel.has_recording else ()
        if any(drop.theirs.get(drop.name(CHUNKS, chunk.file)) != chunk.size for chunk in chunks):
            raise _IncompleteError("a chunk is missing")
        return len(parcel.bundle) + sum(chunk.size for chunk in chunks)

    def _check_space(self, needed: int) -> None:
        link = self._link
        if self._used()[link.key] + needed > link.limit:
            raise UnavailableError(
                f"{link.name} has used up its {size(link.limit)} in the archive: delete sessions there, or run "
                "`lucid-node archive accept NAME KEY --from PLACE --limit SIZE` there with a higher limit"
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
