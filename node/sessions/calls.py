"""Declarations of the daemon calls that list, annotate, restore, delete and record sessions."""

from typing import Annotated, Final, NotRequired, TypedDict

from node.control.declaration import SOCKET_ONLY, Amount, DaemonCall, Hex, HttpRoute, NoFields, Time


class SessionRow(TypedDict):
    """The replication state of one session."""

    session: Hex
    started: Time
    state: Annotated[str, "`open`, `sealed`, `incomplete`, `replicated` or `deleted`."]
    complete: Annotated[bool | None, "Whether the session was closed normally; null while it is open."]
    chunks: int
    here: Annotated[int, "Chunks on this disk."]
    missing: Annotated[int, "Chunks that are not on this disk."]
    replicated: Annotated[int, "Chunks that have all their replicas."]
    copies: Annotated[int, "The lowest replica count of any chunk."]
    copies_wanted: int
    owed: Annotated[int, "Replicas that still have to be placed."]
    filed: Annotated[bool, "Whether the session's metadata archive is fully replicated."]


class ReplicationSummary(TypedDict):
    """The replication state of the owner's sessions."""

    sessions: Annotated[int, "The owner's sessions on this disk."]
    sessions_replicated: int
    chunks_owed: Annotated[int, "Under-replicated chunks."]
    replicas_owed: Annotated[int, "Replicas that still have to be placed."]
    owed_since: Annotated[Time, "The start of the oldest under-replicated session, or 0."]
    copies_wanted: Annotated[
        int, "The copies that make a session replicated: the network's, or one per other storage node."
    ]


class IndexSummary(TypedDict):
    """The size and replication of the session index."""

    pages: int
    bytes: int
    copies: Annotated[int, "The lowest replica count of any page; 0 while changes wait for their page."]
    durable_copies: Annotated[int, "The same, counting only storage nodes that can list the page."]
    copies_wanted: int


class SessionsArguments(TypedDict):
    """The arguments of `sessions`."""

    before: NotRequired[Annotated[str | None, "Return only sessions that started before the session with this ID."]]
    limit: NotRequired[Annotated[int | None, "Return only this many of the newest matching sessions."]]


class SessionRows(TypedDict):
    """The result of `sessions`."""

    sessions: Annotated[list[SessionRow], "Oldest first."]


SESSIONS: Final = DaemonCall(
    "sessions",
    SessionsArguments,
    SessionRows,
    "List sessions with their replication state.",
    details="Over HTTP, use the paginated route `GET /api/v1/sessions`.",
)


class AnchorTransaction(TypedDict):
    """The state of one anchoring transaction."""

    state: Annotated[str, "`waiting` (for coins), `sent`, `included`, `final` or `failed`."]
    block: int | None
    time: Annotated[int | None, "The block's time, in seconds since 1970."]


class SessionAnchors(TypedDict):
    """The anchoring state of one session."""

    state: Annotated[str, "`opening`, `opened`, `closing`, `anchored`, `final` or `failed`."]
    opened: AnchorTransaction
    heads: Annotated[int, "Intermediate heads that are in a block."]
    last_head_block: int | None
    closed: AnchorTransaction | None


class AnchorsArguments(TypedDict):
    """The arguments of `anchors`."""

    sessions: NotRequired[Annotated[list[Hex] | None, "Full session IDs (default: all sessions)."]]


class AnchorList(TypedDict):
    """The result of `anchors`."""

    sessions: Annotated[dict[str, SessionAnchors], "By session ID."]
    account: Annotated[Hex | None, "The account that pays for anchoring; null if the network has no chain."]
    wei: Annotated[Amount | None, "The balance of that account."]


ANCHORS: Final = DaemonCall(
    "anchors",
    AnchorsArguments,
    AnchorList,
    "Report how far sessions are anchored on the chain.",
    http=HttpRoute("GET", "read:proofs", log_as=None),
)


class ChainStorage(TypedDict):
    """A session's storage as recorded on the chain."""

    chunks: int
    held: Annotated[int, "Chunks with enough storage receipts."]
    copies: NotRequired[Annotated[int, "The fewest storage receipts of any chunk."]]
    shown: Annotated[int, "Storage challenges that were passed."]
    paid_slot: Annotated[int | None, "The slot that pays for the storage; null until the session is closed."]


class ChainSession(TypedDict):
    """A session of any node, as recorded on the chain."""

    session: Hex
    owner: Hex
    node: NotRequired[Annotated[Hex | None, "The node that has registered the account `owner`, if only one has."]]
    state: Annotated[str, "`open`, `closed` or `abandoned`."]
    opened_block: int
    opened: Time
    seen_block: Annotated[int, "The block of the session's latest anchor."]
    seen: Time
    closed_block: int | None
    closed: Time | None
    storage: Annotated[
        ChainStorage | None, "Null if the chain does not track the session's storage, or no longer does."
    ]


class ChainSessionsArguments(TypedDict):
    """The arguments of `chain_sessions`."""

    hours: Annotated[int, "The number of epochs to look back, at least 1."]


class ChainSessionList(TypedDict):
    """The result of `chain_sessions`."""

    sessions: list[ChainSession]
    height: Annotated[int, "The height of the head block."]
    begins_block: NotRequired[Annotated[int, "If this node lacks blocks that the list should cover: its oldest one."]]


CHAIN_SESSIONS: Final = DaemonCall(
    "chain_sessions",
    ChainSessionsArguments,
    ChainSessionList,
    "List the sessions that any node recently opened on the chain.",
    http=HttpRoute("GET", "read:proofs", log_as=None),
)


class SessionNote(TypedDict):
    """A note on a session."""

    at: Time
    text: str


class SessionHold(TypedDict):
    """A legal hold on a session."""

    at: Time
    reason: str


class SessionHoldRelease(SessionHold):
    """A legal hold that was released."""

    released_at: Time
    released_by: Annotated[str, "The actor, as the administrative log names it."]
    release_reason: str


class SessionLocation(TypedDict):
    """The paired device that has a session."""

    node: Hex
    name: str
    length_ms: Annotated[int | None, "The length of the recording; null while it is open."]
    recorder: NotRequired[Annotated[Hex, "The node that recorded it, if the device has received it."]]
    recorder_name: NotRequired[Annotated[str, "The device's name for that node; may be empty."]]


class SessionAnnotations(TypedDict):
    """The label, notes and legal holds of one session."""

    session: Hex
    started: Time | None
    label: str
    notes: list[SessionNote]
    holds: list[SessionHold]
    released_holds: list[SessionHoldRelease]
    legal_hold: bool
    hold_state: NotRequired[
        Annotated[
            str | None,
            "`confirmed`, `requested` (the device that has the session has not confirmed it) or `late` (it had deleted "
            "the session); null without a hold.",
        ]
    ]
    deleted: bool
    stored_on: NotRequired[Annotated[SessionLocation | None, "Null unless devices are paired."]]


class AnnotationChange(SessionAnnotations):
    """A session's annotations after a change."""

    changed: Annotated[bool, "False if the call had no effect."]


class SessionArguments(TypedDict):
    """The arguments of a call about one session."""

    session: Annotated[str, "The session's ID or ID prefix."]


class SessionTextArguments(SessionArguments):
    """The arguments of `label` and `note`."""

    text: str


class RemoveNoteArguments(SessionTextArguments):
    """The arguments of `remove_note`."""

    at: NotRequired[Annotated[int, "The note's `at` (default: the newest note with this text)."]]


class HoldArguments(SessionArguments):
    """The arguments of `hold`."""

    reason: NotRequired[str]


class ReleaseArguments(SessionArguments):
    """The arguments of `release`."""

    reason: NotRequired[Annotated[str, "The reason for the release."]]
    actor: NotRequired[Annotated[str, "Who releases the holds. Over HTTP, this is the client.", SOCKET_ONLY]]


LABEL: Final = DaemonCall(
    "label",
    SessionTextArguments,
    AnnotationChange,
    "Set a session's label.",
    http=HttpRoute("POST", "operate", log_as="label"),
    early=True,
)

NOTE: Final = DaemonCall(
    "note",
    SessionTextArguments,
    AnnotationChange,
    "Add a note to a session.",
    http=HttpRoute("POST", "operate", log_as="note"),
    early=True,
)

REMOVE_NOTE: Final = DaemonCall(
    "remove_note",
    RemoveNoteArguments,
    AnnotationChange,
    "Remove a note from a session that is not on legal hold.",
    http=HttpRoute("POST", "operate", log_as="remove note"),
    early=True,
)

HOLD: Final = DaemonCall(
    "hold",
    HoldArguments,
    AnnotationChange,
    "Put a session on legal hold.",
    http=HttpRoute("POST", "operate", log_as="hold"),
    early=True,
)

RELEASE: Final = DaemonCall(
    "release",
    ReleaseArguments,
    AnnotationChange,
    "Release a session's legal holds.",
    http=HttpRoute("POST", "operate", log_as="release"),
    early=True,
)


class AnnotateArguments(TypedDict):
    """The arguments of `annotate`."""

    sessions: Annotated[list[str], "Session IDs or ID prefixes."]
    action: Annotated[str, "`label`, `hold` or `release`."]
    text: Annotated[str, "The label or the reason."]
    actor: NotRequired[Annotated[str, "Who releases the holds."]]


class AnnotationChanges(TypedDict):
    """The result of `annotate`."""

    sessions: list[AnnotationChange]


ANNOTATE: Final = DaemonCall(
    "annotate",
    AnnotateArguments,
    AnnotationChanges,
    "Label, hold or release several sessions: all or none.",
    early=True,
)


class AnnotationsArguments(TypedDict):
    """The arguments of `annotations`."""

    sessions: NotRequired[Annotated[list[Hex] | None, "Full session IDs (default: all sessions).", SOCKET_ONLY]]


class AnnotationList(TypedDict):
    """The result of `annotations`."""

    sessions: list[SessionAnnotations]


ANNOTATIONS: Final = DaemonCall(
    "annotations",
    AnnotationsArguments,
    AnnotationList,
    "List the labels, notes and legal holds of sessions.",
    http=HttpRoute("GET", "read:sessions", log_as=None),
    early=True,
)


class SessionBookmark(TypedDict):
    """A position in a recording, with a comment."""

    id: Hex
    position: Annotated[int, "Milliseconds since the first frame."]
    text: str
    author: Annotated[str, "Who added it, named as in the administrative log."]
    at: Time


class BookmarkList(TypedDict):
    """The bookmarks of one session."""

    session: Hex
    bookmarks: Annotated[list[SessionBookmark], "Ordered by position."]


class AddBookmarkArguments(SessionTextArguments):
    """The arguments of `add_bookmark`."""

    position: Annotated[int, "Milliseconds since the first frame."]
    author: str


class RemoveBookmarkArguments(SessionArguments):
    """The arguments of `remove_bookmark`."""

    id: Hex


BOOKMARKS: Final = DaemonCall(
    "bookmarks",
    SessionArguments,
    BookmarkList,
    "List a session's bookmarks.",
    details="Their comments describe the recording, so `annotations` omits them.",
    early=True,
)

ADD_BOOKMARK: Final = DaemonCall(
    "add_bookmark", AddBookmarkArguments, BookmarkList, "Bookmark a position in a recording.", early=True
)

REMOVE_BOOKMARK: Final = DaemonCall(
    "remove_bookmark", RemoveBookmarkArguments, BookmarkList, "Remove a bookmark.", early=True
)


class DeviceRow(TypedDict):
    """One of the owner's paired devices."""

    node: Hex
    name: str
    at: Time
    offer: Annotated[Hex | None, "The pairing offer that the device used."]
    reused: Annotated[bool, "Whether another device used the same single-use offer."]
    state: NotRequired[
        Annotated[str, "`this`, `connected`, `unheard`, `behind`, `ahead`, `diverged`, `removed` or `rejecting`."]
    ]
    heard: NotRequired[Annotated[Time | None, "When the device last announced itself."]]


class DeviceList(TypedDict):
    """The result of `devices`."""

    devices: list[DeviceRow]
    problems: NotRequired[Annotated[list[str], "Why devices do not exchange their changes, each with the fix."]]
    needs_rotation: NotRequired[Annotated[bool, "Whether a removed device still has the newest master key."]]


DEVICES: Final = DaemonCall(
    "devices",
    NoFields,
    DeviceList,
    "List the owner's devices.",
    http=HttpRoute("GET", "operate", log_as=None),
    early=True,
)


class RemoveDeviceArguments(TypedDict):
    """The arguments of `remove_device`."""

    device: Annotated[str, "The device's name, or its node ID or a prefix of it."]


REMOVE_DEVICE: Final = DaemonCall(
    "remove_device", RemoveDeviceArguments, DeviceList, "Stop accepting the changes of a paired device.", early=True
)


class RestoreArguments(TypedDict):
    """The arguments of `restore`."""

    session: NotRequired[
        Annotated[str | None, "The ID or ID prefix of a session whose missing and damaged chunks to fetch."]
    ]
    verify: NotRequired[
        Annotated[bool | None, "With `session`: also check the chunks offloaded to `chunks_to`.", SOCKET_ONLY]
    ]
    all: NotRequired[Annotated[bool | None, "Without `session`: fetch all chunks, not only the records.", SOCKET_ONLY]]


class RestoreCounts(TypedDict):
    """The progress of a restore."""

    holders_asked: Annotated[int, "Storage nodes that were queried."]
    sessions: Annotated[int, "Sessions whose records were restored."]
    checked: Annotated[int, "Sessions whose chunks were checked."]
    chunks: Annotated[int, "Chunks that were fetched."]
    fetched_bytes: int
    chunks_missing: int
    incomplete: Annotated[int, "Sessions that still have a missing or damaged chunk."]
    deleted: Annotated[int, "Deleted sessions that were skipped."]
    reason: Annotated[str, "Why the last chunk could not be fetched."]
    chunks_lost: NotRequired[Annotated[int, "Missing chunks that every storage node has answered it does not have."]]
    lost: NotRequired[Annotated[int, "Incomplete sessions that have such a chunk."]]
    lost_sessions: NotRequired[Annotated[list[Hex], "The first 20 of them."]]


class RestoreOutcome(TypedDict):
    """The state after a restore."""

    missing: Annotated[int, "Sessions that have not been restored yet."]
    session: NotRequired[Annotated[Hex, "The session, if one was given. The fields below are present otherwise."]]
    known: NotRequired[Annotated[int, "Sessions on this disk."]]
    records_lost: NotRequired[Annotated[int, "Missing sessions whose records no storage node has."]]
    pages_missing: NotRequired[Annotated[int, "Pages of the session index that have not been fetched."]]
    pages_lost: NotRequired[Annotated[int, "Missing pages that no storage node lists."]]
    unreadable: NotRequired[Annotated[int, "Parts of the session index that this node's keys cannot decrypt."]]
    unindexed_chunks: NotRequired[Annotated[int, "Chunks on storage nodes that belong to no session in the index."]]
    connected: NotRequired[Annotated[bool, "Whether the node has synchronised its logs with peers."]]
    holders: NotRequired[Annotated[int, "Known storage nodes."]]
    holders_unreached: NotRequired[Annotated[int, "Storage nodes that have not responded."]]
    holders_outdated: NotRequired[Annotated[int, "Storage nodes that run an older release."]]


class RestoreResult(RestoreCounts, RestoreOutcome):
    """The result of `restore`."""


RESTORE: Final = DaemonCall(
    "restore",
    RestoreArguments,
    RestoreResult,
    "Restore one session's chunks, or the records of all sessions, from the network.",
    http=HttpRoute("POST", "operate", log_as="restore"),
)


class DeletionSummary(TypedDict):
    """The signed record of a deletion."""

    at: Time
    by: Annotated[Hex, "The node that deleted the session."]
    cause: str
    reason: str
    chunks: int
    bytes: int


class PlannedDeletion(TypedDict):
    """The effect that deleting one session would have."""

    session: Hex
    started: Time
    label: str
    chunks: int
    size: Annotated[int, "Bytes of its chunks on this disk."]
    deletion: Annotated[DeletionSummary | None, "Set if the session is already deleted."]
    undelivered: NotRequired[Annotated[list[str], "The archives that are still waiting for it."]]


class DeletionPlanArguments(TypedDict):
    """The arguments of `deletion_plan`."""

    sessions: Annotated[list[str], "Session IDs or ID prefixes."]


class PlannedDeletions(TypedDict):
    """The result of `deletion_plan`."""

    sessions: list[PlannedDeletion]
    unheard: NotRequired[Annotated[list[str], "The paired devices that did not say whether they hold a session."]]


DELETION_PLAN: Final = DaemonCall(
    "deletion_plan",
    DeletionPlanArguments,
    PlannedDeletions,
    "Preview the deletion of sessions.",
    details="Fails if any of the sessions cannot be deleted.",
    http=HttpRoute("GET", "operate", log_as=None),
)


class DeleteArguments(TypedDict):
    """The arguments of `delete`."""

    session: Annotated[Hex, "The full session ID."]
    reason: NotRequired[Annotated[str, "One line, stored in the deletion record."]]


class DeleteResult(TypedDict):
    """The result of `delete`."""

    session: Hex
    deletion: DeletionSummary
    unheard: NotRequired[Annotated[list[str], "The paired devices that did not say whether they hold a session."]]


DELETE: Final = DaemonCall(
    "delete", DeleteArguments, DeleteResult, "Delete a session.", http=HttpRoute("POST", "operate", log_as="delete")
)


class DeleteSessionsArguments(TypedDict):
    """The arguments of `delete_sessions`."""

    sessions: Annotated[list[Hex], "Full session IDs."]
    reason: NotRequired[Annotated[str, "One line, stored in each deletion record."]]


class DeleteResults(TypedDict):
    """The result of `delete_sessions`."""

    sessions: list[DeleteResult]


DELETE_SESSIONS: Final = DaemonCall(
    "delete_sessions", DeleteSessionsArguments, DeleteResults, "Delete several sessions."
)


class OrphanSummary(TypedDict):
    """Sealed files that no record refers to."""

    files: int
    bytes: int
    sessions: list[Hex]


class DeleteUnknownArguments(TypedDict):
    """The arguments of `delete_unknown`."""

    look: NotRequired[Annotated[bool | None, "Only report the files."]]
    confirmed: NotRequired[
        Annotated[OrphanSummary | None, "The report that the user agreed to. Nothing is deleted if it has changed."]
    ]


class DeleteUnknownResult(OrphanSummary):
    """The result of `delete_unknown`."""

    kept: Annotated[int, "Files that are spared because their session is on hold, open, or has queued records."]


DELETE_UNKNOWN: Final = DaemonCall(
    "delete_unknown", DeleteUnknownArguments, DeleteUnknownResult, "Delete the sealed files that no record refers to."
)


class ApplyDeletionArguments(TypedDict):
    """The arguments of `apply_deletion`."""

    deletion: Annotated[Hex, "A deletion record that this node has signed."]


class ApplyDeletionResult(TypedDict):
    """The result of `apply_deletion`."""

    deleted: Annotated[bool, "False if the session is on legal hold, or if the record does not fit it."]


APPLY_DELETION: Final = DaemonCall(
    "apply_deletion",
    ApplyDeletionArguments,
    ApplyDeletionResult,
    "Apply a deletion that a restore has undone, and that an archive or a source has returned.",
)


class KeepArguments(TypedDict):
    """One record from a recorder."""

    session: Hex
    record: Annotated[Hex, "The packed record: a `Row` for a chunk, otherwise a `Signed`."]


class KeepResult(TypedDict):
    """The acknowledgement that a record is durable."""

    kept: Annotated[str, "`now`, or `before` if the same record was already stored."]


KEEP_OPENING: Final = DaemonCall(
    "keep_opening", KeepArguments, KeepResult, "Store a session's opening record.", early=True
)

KEEP_CHUNK: Final = DaemonCall(
    "keep_chunk", KeepArguments, KeepResult, "Store the record of a sealed chunk.", early=True
)

KEEP_HEAD: Final = DaemonCall("keep_head", KeepArguments, KeepResult, "Store a session's signed head.", early=True)

KEEP_RECEIVED: Final = DaemonCall(
    "keep_received",
    NoFields,
    NoFields,
    "Store the records of a session that `import` or a delivery has verified.",
    file="the records",
)
KEEP_MANIFEST: Final = DaemonCall("keep_manifest", KeepArguments, KeepResult, "Store a session's manifest.", early=True)
