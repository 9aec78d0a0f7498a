"""Handlers that read and change the labels, notes, legal holds and bookmarks of sessions.

They need an open data directory but no network, so commands run them directly when no daemon is running.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial

from consensus.encoding import MalformedError
from consensus.ids import Millis, SessionId
from consensus.records import unpack
from node.control.server import ControlServer, Request
from node.exits import ErrorId, UnavailableError, UsageError
from node.sessions import calls
from node.sessions.deletions.queries import DELETIONS
from node.sessions.id_prefix import is_id_prefix, resolve_prefix
from node.sessions.index.annotations import Annotations, Change
from node.sessions.index.entry_rows import entry_json
from node.store import Store
from node.store.index import Body, HoldRelease, Index, IndexEntry
from node.text.ordinary_text import normalise_text
from pipeline.proofs.manifest import Signed, open_opening
from pipeline.stores import NoSpaceError

_Edit = Callable[[SessionId, IndexEntry], Change]


class AnnotationApi:
    """The handlers of the annotation calls. `now` supplies the timestamps of changes."""

    def __init__(self, store: Store, annotations: Annotations, now: Callable[[], Millis]) -> None:
        self._store = store
        self._annotations = annotations
        self._now = now

    def register(self, control: ControlServer) -> None:
        control.register(calls.LABEL, self._label)
        control.register(calls.NOTE, self._note)
        control.register(calls.REMOVE_NOTE, self._remove_note)
        control.register(calls.HOLD, self._hold)
        control.register(calls.RELEASE, self._release)
        control.register(calls.ANNOTATE, self._annotate)
        control.register(calls.ANNOTATIONS, self._all)
        control.register(calls.BOOKMARKS, self._bookmarks)
        control.register(calls.ADD_BOOKMARK, self._add_bookmark)
        control.register(calls.REMOVE_BOOKMARK, self._remove_bookmark)

    async def _label(self, request: Request[calls.SessionTextArguments]) -> calls.AnnotationChange:
        return await self._apply(request.args["session"], self._edit("label", request.args["text"]))

    async def _note(self, request: Request[calls.SessionTextArguments]) -> calls.AnnotationChange:
        text = request.args["text"]
        return await self._apply(
            request.args["session"], lambda session, _entry: lambda index: index.note(session, self._now(), text)
        )

    async def _remove_note(self, request: Request[calls.RemoveNoteArguments]) -> calls.AnnotationChange:
        args = request.args

        def remove(session: SessionId, index: Index) -> Body | None:
            entry = index.entry(session) or IndexEntry(session)
            if entry.legal_hold:
                raise UsageError("this session is on legal hold, so its notes are kept: release the hold first")
            for note in reversed(entry.notes):
                if normalise_text(note.text) == normalise_text(args["text"]) and args.get("at") in {None, note.at}:
                    return index.remove_note(session, note)
            raise UsageError("this session has no note with exactly this text: it may have been removed already")

        return await self._apply(args["session"], lambda session, _entry: partial(remove, session))

    async def _hold(self, request: Request[calls.HoldArguments]) -> calls.AnnotationChange:
        return await self._apply(request.args["session"], self._edit("hold", request.args.get("reason", "")))

    async def _release(self, request: Request[calls.ReleaseArguments]) -> calls.AnnotationChange:
        args = request.args
        return await self._apply(args["session"], self._edit("release", args.get("reason", ""), args.get("actor", "")))

    async def _annotate(self, request: Request[calls.AnnotateArguments]) -> calls.AnnotationChanges:
        args = request.args
        edit = self._edit(args["action"], args["text"], args.get("actor", ""))
        return {"sessions": await self._apply_to_all(args["sessions"], edit)}

    def _edit(self, action: str, text: str, actor: str = "") -> _Edit:
        def hold(session: SessionId, entry: IndexEntry) -> Change:
            held = any(hold.text == text for hold in entry.holds)
            return lambda index: None if held else index.hold(session, self._now(), text)

        match action:
            case "label":
                return lambda session, _entry: lambda index: index.label(session, text, self._now())
            case "hold":
                return hold
            case "release":
                release = HoldRelease(self._now(), actor, text)
                return lambda session, _entry: lambda index: index.release(session, release)
            case _:
                raise UsageError("the action must be label, hold or release")

    async def _bookmarks(self, request: Request[calls.SessionArguments]) -> calls.BookmarkList:
        return await self._list_bookmarks(request.args["session"])

    async def _add_bookmark(self, request: Request[calls.AddBookmarkArguments]) -> calls.BookmarkList:
        args = request.args

        def change(session: SessionId, _entry: IndexEntry) -> Change:
            return lambda index: index.add_bookmark(
                session, args["position"], self._now(), args["author"], args["text"]
            )

        await self._apply(args["session"], change)
        return await self._list_bookmarks(args["session"])

    async def _remove_bookmark(self, request: Request[calls.RemoveBookmarkArguments]) -> calls.BookmarkList:
        def change(session: SessionId, entry: IndexEntry) -> Change:
            for bookmark in entry.bookmarks:
                if bookmark.id.hex() == request.args["id"]:
                    return partial(Index.remove_bookmark, session=session, name=bookmark.id)
            raise UsageError("this session has no such bookmark: it may have been removed already")

        await self._apply(request.args["session"], change)
        return await self._list_bookmarks(request.args["session"])

    async def _list_bookmarks(self, prefix: str) -> calls.BookmarkList:
        session = await self._find_session(prefix)
        entry = await self._annotations.entry(session) or IndexEntry(session)
        rows = [
            calls.SessionBookmark(
                id=mark.id.hex(), position=mark.position, text=mark.text, author=mark.author, at=mark.at
            )
            for mark in entry.bookmarks
        ]
        return {"session": session.hex(), "bookmarks": rows}

    async def _apply(self, prefix: str, edit: _Edit) -> calls.AnnotationChange:
        return (await self._apply_to_all([prefix], edit))[0]

    async def _apply_to_all(self, prefixes: Sequence[str], edit: _Edit) -> list[calls.AnnotationChange]:
        sessions = dict.fromkeys([await self._find_session(prefix) for prefix in prefixes])
        entries = [await self._annotations.entry(session) or IndexEntry(session) for session in sessions]
        changes = list[Change]()
        for entry in entries:
            changes += [await self._start(entry), partial(self._unless_deleted, entry, edit(entry.session, entry))]
        try:
            await self._annotations.edit(*changes)
        except ValueError as error:
            raise UsageError(str(error)) from error
        except (NoSpaceError, OSError) as error:
            raise UnavailableError(str(error)) from error
        return [await self._result(entry) for entry in entries]

    def _unless_deleted(self, entry: IndexEntry, change: Change, index: Index) -> Body | None:
        """Make a change, and fail the edit if it alters a deleted session. A hold keeps a session in use."""
        body = change(index)
        is_deleted = entry.deletion is not None or self._store.peek(DELETIONS, (entry.session,)) is not None
        if body is not None and is_deleted and not entry.legal_hold:
            raise UsageError(
                f"session {entry.session.hex()[:12]} was deleted, so it takes no label, note or hold: name another one",
                ErrorId.SESSION_DELETED,
            )
        return body

    async def _result(self, entry: IndexEntry) -> calls.AnnotationChange:
        now = await self._annotations.entry(entry.session) or IndexEntry(entry.session)
        return {
            "changed": replace(now, started=entry.started, dossier=entry.dossier) != entry,
            **entry_json(now, self._store.peek),
        }

    async def _start(self, entry: IndexEntry) -> Change:
        """Return a change that records the start time once, so that devices without the records can list it."""
        opening = await self._store.get("sessions", (entry.session,)) if entry.started is None else None
        started = None if opening is None else _started(opening)
        return lambda index: None if started is None else index.start(entry.session, started)

    async def _find_session(self, wanted: str) -> SessionId:
        """Find a session on this disk or in the index by ID prefix. Raises UsageError or UnavailableError."""
        if not is_id_prefix(wanted):
            raise UsageError(
                f"{wanted} is not a session ID or ID prefix: run `lucid-node sessions` to list the sessions"
            )
        return resolve_prefix(wanted, await self._annotations.find_by_prefix(wanted))

    async def _all(self, request: Request[calls.AnnotationsArguments]) -> calls.AnnotationList:
        """Return the annotations of all sessions, or of the given `sessions`."""
        named = request.args.get("sessions")
        if named is None:
            return {
                "sessions": [
                    entry_json(entry, self._store.peek) for entry in (await self._annotations.entries()).values()
                ]
            }
        if not all(len(session) == 64 and is_id_prefix(session) for session in named):
            raise UsageError("the argument sessions must be a list of session IDs of 64 hex digits each")
        entries = [await self._annotations.entry(SessionId(bytes.fromhex(session))) for session in named]
        return {"sessions": [entry_json(entry, self._store.peek) for entry in entries if entry is not None]}


def _started(opening: bytes) -> Millis | None:
    try:
        return open_opening(unpack(Signed, opening)).started
    except MalformedError:
        return None


async def run_locally(
    call: Callable[[Request], Awaitable[Mapping[str, object]]], args: Mapping[str, object], fd: int | None = None
) -> dict[str, object]:
    """Run a handler in this process, without a daemon, and return its result."""

    async def ignore_progress(_update: Mapping[str, object]) -> None:
        pass

    return dict(await call(Request(args, fd, ignore_progress)))
