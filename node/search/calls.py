"""Declarations of the daemon calls that search sessions and control the search index."""

from typing import Annotated, Final, NotRequired, TypedDict

from node.control.declaration import DaemonCall, Hex, NoFields, Time

ANNOTATION_KINDS: Final = ("label", "note", "hold")
"""The kinds of hits that everyone who may list sessions can find."""
CONTENT_KINDS: Final = ("guest", "file", "application", "window", "chat", "screen")
"""The kinds of hits that come from the search index."""
KINDS: Final = (*ANNOTATION_KINDS, "bookmark", *CONTENT_KINDS)
PAGE: Final = 20
PAGE_MAX: Final = 1_000


class SearchArguments(TypedDict):
    """The arguments of `search`."""

    query: Annotated[str, "The words and quoted phrases to find. Without any, only the state of the index is returned."]
    content: Annotated[bool, "Whether to search decrypted content, and not only labels, notes and holds."]
    kind: NotRequired[Annotated[str, "Find only hits of this kind."]]
    session: NotRequired[Annotated[str, "List all hits in the session with this ID or ID prefix."]]
    limit: NotRequired[Annotated[int, "The number of sessions on a page or, with `session`, the number of hits."]]
    after: NotRequired[Annotated[str, "The `next` of the previous page."]]
    since: NotRequired[Annotated[Time, "Find only sessions that started at this time or later."]]
    until: NotRequired[Annotated[Time, "Find only sessions that started before this time."]]
    overlap: NotRequired[Annotated[bool, "Also find sessions that started before `since` and were still running."]]
    sessions: NotRequired[
        Annotated[list[Hex], "Search only the sessions with these IDs, and count only them in `index`."]
    ]


class SearchHit(TypedDict):
    """One place where all words occur."""

    kind: Annotated[str, f"One of {', '.join(KINDS)}."]
    snippet: Annotated[str, "The text around the words. For `screen` it was read by OCR and may contain mistakes."]
    at: Annotated[Time | None, "When it happened or was written; null for a label or an unindexed guest."]
    second: Annotated[float | None, "The position in the recording; null for a label, note, hold or unindexed guest."]
    guest: Annotated[Hex | None, "The guest whom the event concerns."]
    guest_name: Annotated[str, "The unverified name that this guest gave, or empty."]
    url: Annotated[str, "The path of the moment, or of the session, in the web UI."]


class SessionHits(TypedDict):
    """The hits in one session."""

    session: Hex
    started: Time | None
    label: str
    device: NotRequired[Annotated[str, "The device that signed in, if the session is an unattended visit."]]
    hits: list[SearchHit]
    more: Annotated[bool, "Whether the session has further hits, which a search with `session` lists."]


class IndexingFailure(TypedDict):
    """The sessions that could not be indexed for one reason."""

    reason: str
    sessions: int
    newest: Annotated[Hex, "The newest of these sessions."]


class SearchIndexStatus(TypedDict):
    """How many of the sessions on this disk are indexed, and why the others are not."""

    enabled: Annotated[bool, "The setting `search.index`."]
    indexed: int
    unindexed: Annotated[int, "The sum of `open`, `waiting` and the sessions in `failures`."]
    open: Annotated[int, "Sessions that are not closed yet."]
    waiting: Annotated[int, "Closed sessions that have not had their turn, or that wait for `enabled` or for OCR."]
    failures: list[IndexingFailure]
    ocr_problem: Annotated[str, "Why on-screen text cannot be read on this machine, with the fix; or empty."]
    languages: Annotated[list[str], "The languages in which on-screen text is read, as codes of Tesseract."]
    missing_languages: Annotated[list[str], "The locale's languages that are left out because they are not installed."]


class SearchResults(TypedDict):
    """One page of search results. They help you to find a moment, and are not proof."""

    sessions: Annotated[list[SessionHits], "Newest first."]
    next: Annotated[str | None, "The value of `after` for the next page; null on the last page."]
    content: Annotated[bool, "Whether the search index was used: it is on, and you may watch recordings."]
    incomplete: Annotated[bool, "Whether an unreadable index file was left out. `index.failures` names it."]
    index: SearchIndexStatus


SEARCH: Final = DaemonCall(
    "search",
    SearchArguments,
    SearchResults,
    "Search all sessions.",
    details="Over HTTP, use the route `GET /api/v1/search`.",
)


class FindSessionsArguments(TypedDict):
    """The arguments of `find_sessions`."""

    guest: Annotated[str, "A guest's name, whole words of it, or a prefix of the guest's ID; or empty."]
    query: Annotated[str, "The words and quoted phrases that a search must find; or empty."]
    kind: Annotated[str, "The only kind of hit that counts for `query`; or empty."]
    content: Annotated[bool, "Whether to use decrypted content, which includes the names that guests gave."]


class FoundSessions(TypedDict):
    """The result of `find_sessions`."""

    sessions: list[Hex]
    undecided: Annotated[list[Hex], "Other sessions, which may match: their guests or their text are not known here."]


FIND_SESSIONS: Final = DaemonCall(
    "find_sessions", FindSessionsArguments, FoundSessions, "List the sessions that have a guest and contain some words."
)


class SearchIndexingArguments(TypedDict):
    """The arguments of `search_indexing`."""

    enabled: NotRequired[Annotated[bool, "Turn the index on, or turn it off and remove it."]]


SEARCH_INDEXING: Final = DaemonCall(
    "search_indexing",
    SearchIndexingArguments,
    NoFields,
    "Turn the search index on or off, and start indexing the sessions that are waiting or have failed.",
)
