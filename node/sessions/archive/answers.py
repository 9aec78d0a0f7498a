"""What a workstation learns from its archive's receipts and notices. Each step can be repeated."""

from functools import partial

from consensus.ids import NO_NETWORK, SessionId
from consensus.records import unpack
from consensus.signing import verify
from node.sessions.archive.drop import (
    NOTICES,
    PARCELS,
    RECEIPT_DOMAIN,
    DeliveryReceipt,
    DropAccess,
    Notice,
    receipt_name,
)
from node.sessions.archive.links import DELETED_THERE, LOST_THERE, Counterpart
from node.sessions.archive.rounds import stored_row
from node.sessions.calls import APPLY_DELETION, ApplyDeletionArguments
from node.sessions.local import LocalSessions
from node.sessions.local_fallback import NodeCaller
from node.sessions.records import HOLDS, has_recording
from pipeline.proofs.manifest import Signed


class ArchiveAnswers:
    """The answers of one archive in one round. The methods raise CommandError and OSError."""

    def __init__(self, caller: NodeCaller, link: Counterpart, drop: DropAccess) -> None:
        self._caller = caller
        local = LocalSessions.of(caller.home)
        self._links = local.links
        self._get = partial(stored_row, local)
        self._key = link.key
        self._drop = drop
        self.receipts = dict[str, DeliveryReceipt]()
        """By the names of their parcels."""
        self.delivered = list[SessionId]()
        self.problems = list[str]()

    def read(self) -> None:
        """Apply the receipts, and then the notices. A receipt counts only while its parcel is in the drop."""
        drop, signer = self._drop, bytes.fromhex(self._key)
        for parcel in drop.names(PARCELS, own=True):
            signed = drop.record(Signed, receipt_name(parcel))
            if signed and verify(signer, signed.signature, RECEIPT_DOMAIN, NO_NETWORK, signed.body):
                self.receipts[parcel] = unpack(DeliveryReceipt, signed.body)
                self._accept(parcel, self.receipts[parcel])
        for name in drop.names(NOTICES):
            if drop.get(name, 0, own=True) is None and (notice := drop.record(Notice, name)) is not None:
                self._store(notice)
                drop.put(name, b"")
        for name in drop.names(NOTICES, own=True):
            if name not in drop.theirs:
                drop.remove(name)

    def _accept(self, parcel: str, receipt: DeliveryReceipt) -> None:
        links, key, session = self._links, self._key, receipt.session
        question = links.stamp("asked", key, session)
        if question and parcel != self._drop.parcel_name(session, receipt.request, receipt.proofs, question):
            return  # it was signed before the question, and says nothing about the present
        is_answer = receipt.request != 0 and receipt.request == links.stamp("owed", key, session)
        if receipt.has_recording:
            links.mark("changed", key, session)
            links.mark("delivered", key, session, receipt.proofs)
            if question:  # a legal hold there has prevailed
                links.marker("erased", key, session).unlink(missing_ok=True)
            self.delivered += [session] if is_answer else []
        elif receipt.is_deleted:
            was_known = links.confirmed(key, session) is not None
            links.mark("delivered", key, session, DELETED_THERE)
            if is_answer and was_known and has_recording(self._get, session):
                self.problems.append(f"it has deleted session {session.hex()[:12]}, and does not take it again")
        else:
            self._note_loss(session)
        if is_answer:
            links.marker("owed", key, session).unlink()
        if question:
            links.marker("asked", key, session).unlink()

    def _note_loss(self, session: SessionId) -> None:
        """Owe a recording that the archive cannot play, unless it is known to have deleted it."""
        links, key = self._links, self._key
        if links.marker("erased", key, session).exists():
            return
        if has_recording(self._get, session) and not links.stamp("owed", key, session):
            links.mark("owed", key, session)
        links.mark("delivered", key, session, LOST_THERE)

    def _store(self, notice: Notice) -> None:
        links, key, session = self._links, self._key, notice.session
        if notice.source_deletion and self._get("deletions", (session,)) is None:
            links.mark("undone", key, session, notice.source_deletion)
        if notice.erasure:
            links.mark("erased", key, session, notice.erasure)
        if notice.erasure and links.state(key, session) != "deleted":
            links.mark("asked", key, session)
            links.mark("delivered", key, session, DELETED_THERE)
        elif notice.has_recording != (links.state(key, session) == "delivered"):
            links.doubt(key, session)

    def apply_undone_deletions(self) -> None:
        """Delete again what a restore has brought back, once no archive waits for it and no legal hold keeps it."""
        links, key = self._links, self._key
        if not (undone := links.sessions("undone", key)):
            return
        waiting = {*links.undelivered(), *links.sessions("asked", key)}
        for session in undone:
            is_due = session not in waiting and self._get(HOLDS, (session,)) is None
            if is_due and has_recording(self._get, session):
                signed = links.read("undone", key, session) or b""
                self._caller.ask(APPLY_DELETION, ApplyDeletionArguments(deletion=signed.hex()))
            if self._get("deletions", (session,)) is not None:
                links.marker("undone", key, session).unlink()
