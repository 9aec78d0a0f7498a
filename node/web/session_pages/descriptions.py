"""What a session is called and who took part, for every page that names one.

A session without a label is named after its guests or its applications. Both come from the encrypted audit trail, so
only a reader who may watch recordings gets them. They are kept in memory, and nowhere else.
"""

import json
import re
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from threading import Lock
from typing import Final, NamedTuple

from fastapi import Request

from consensus.ids import SessionId
from node.exits import CommandError
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.proofs.excerpt_admission import admission_time, recorded_before
from node.search.given_names import names_in, trail_start
from node.sessions.deletions.queries import deletion_of
from node.sessions.device_notes import device_in, device_of_open_session
from node.sessions.export.playback import has_only_waited
from node.sessions.index.lookup_client import annotations_of
from node.sessions.read_home import open_for_reading, records_of
from node.sessions.records import SessionRecords
from node.sessions.storage.tiers import chunks_of
from node.store.reading import Reader, has_store
from node.text.ordinary_text import clean_line
from node.web.accounts import Scope
from node.web.pages.i18n import Localizer
from node.web.playback.recordings import session_secret
from node.web.rendering import localizer_of
from pipeline.proofs.extent import recorded_ms
from pipeline.proofs.manifest import first_frame_time
from pipeline.sealing.restore import DamagedChunkError

KEPT: Final = 2_000
"""The number of closed sessions whose description stays in memory."""
NAMED: Final = 2
"""The number of guests or applications in a title."""
_NAME_CHARACTERS: Final = 40
_FOCUS: Final = re.compile(rb'^[ \t]*\{.*"k": ?"focus".*$', re.MULTILINE)


class DescribedGuest(NamedTuple):
    """A participant. `given` is the name that they chose, which anyone can claim."""

    node: str
    given: str = ""


@dataclass(frozen=True, slots=True)
class Description:
    """The facts about a session that do not depend on the reader's language."""

    started: int | None = None
    ended: int | None = None
    is_video: bool = False
    is_deleted: bool = False
    guests: tuple[DescribedGuest, ...] = ()
    applications: tuple[str, ...] = ()
    length_ms: int = 0
    """The length of a closed session as the player shows it: without the wait for the first frame."""
    device: str | None = None
    """The device that signed in, if the session is an unattended visit."""
    is_unvisited: bool = False
    """Whether it waited for a first guest who never came, and so has no picture."""
    before_guest_ms: int = 0
    """The time that was recorded before the first guest was admitted."""
    is_received: bool = False


@dataclass(frozen=True, slots=True)
class SessionTitle:
    """A session as one reader sees it named."""

    session: str
    description: Description
    label: str
    title: str
    guests: list[str] = field(default_factory=list)
    """The names of the guests that have one."""
    has_thumbnail: bool = False


class Descriptions:
    """The descriptions of one data directory's sessions."""

    def __init__(self, home: Home) -> None:
        self._home = home
        self._kept = dict[tuple[str, bool], Description]()
        self._lock = Lock()

    def of(self, sessions: list[str], *, with_content: bool) -> dict[str, Description]:
        """Describe sessions by their full IDs. One that is on another device gets an empty description. Blocks."""
        if not sessions or not has_store(self._home.store):
            return dict.fromkeys(sessions, Description())
        with self._lock, open_for_reading(self._home.records) as reader:
            return {session: self._describe(reader, session, with_content) for session in sessions}

    def _describe(self, reader: Reader, name: str, with_content: bool) -> Description:
        session = SessionId(bytes.fromhex(name))
        is_deleted = deletion_of(reader, session) is not None
        if is_deleted:
            self._kept.pop((name, True), None)
        key = name, with_content and not is_deleted
        if (known := self._kept.pop(key, None)) is None:
            if reader.get("sessions", (session,)) is None:
                return Description(is_deleted=is_deleted)
            records = records_of(reader, session)
            known = _from_records(records)
            if known.ended is None:
                return replace(known, device=device_of_open_session(self._home.journals.of(session)))
            known = replace(known, device=device_in(reader.get("manifests", (session,))))
            try:
                known = self._with_content(known, records) if key[1] else known
            except (CommandError, DamagedChunkError):  # a later request may be able to read it
                return known
        self._kept[key] = known
        if len(self._kept) > KEPT:
            del self._kept[next(iter(self._kept))]
        return replace(known, is_deleted=True) if is_deleted else known

    def _with_content(self, known: Description, records: SessionRecords) -> Description:
        names = dict[str, str]()
        focused = Counter[str]()
        admitted = None
        secret = partial(session_secret, self._home, records.opening.session)
        for part in trail_start(records, chunks_of(self._home), secret):
            names |= names_in(part)
            if known.guests and admitted is None:
                admitted = admission_time([part])
            for line in _FOCUS.findall(part):
                with suppress(ValueError, RecursionError):
                    match json.loads(line):
                        case {"k": "focus", "class": str(application)} if application:
                            focused[clean_line(application)] += 1
            if not known.guests or (admitted and all(guest.node in names for guest in known.guests)):
                break
        guests = tuple(DescribedGuest(guest.node, names.get(guest.node, "")) for guest in known.guests)
        return replace(
            known,
            guests=guests,
            applications=tuple(name for name, _ in focused.most_common(NAMED)),
            before_guest_ms=recorded_before(admitted, first_frame_time(records.opening, records.chunks)),
        )


def _from_records(records: SessionRecords) -> Description:
    opening, manifest = records.opening, records.manifest
    keys = dict.fromkeys(participant.key.hex() for participant in manifest.participants) if manifest else {}
    ended = manifest.ended if manifest else None
    return Description(
        opening.started,
        ended,
        opening.codec != "bytes",
        guests=tuple(map(DescribedGuest, keys)),
        length_ms=recorded_ms(opening, records.chunks, ended) if ended else 0,
        is_unvisited=manifest is not None and has_only_waited(manifest.gaps, records.chunks),
        is_received=records.received is not None,
    )


def titles_of(request: Request, labels: Mapping[str, str | None], *, is_brief: bool = False) -> dict[str, SessionTitle]:
    """Name sessions, which are given with their labels, for a request's reader. Blocks.

    With `is_brief`, nothing is decrypted for the titles.
    """
    may_watch = Scope.WATCH in request.state.visitor.scopes and not is_brief
    described: dict[str, Description] = request.app.state.descriptions.of([*labels], with_content=may_watch)
    localizer = localizer_of(request)
    own_names = PeerNames(request.app.state.ask.home.names)
    titles = {}
    for session, description in described.items():
        guests = [name for guest in description.guests if (name := _guest_name(guest, own_names, localizer))]
        label = labels[session] or ""
        is_empty = description.is_deleted or description.is_unvisited
        has_thumbnail = may_watch and description.is_video and description.ended is not None and not is_empty
        title = label or _default_title(description, guests, localizer)
        titles[session] = SessionTitle(session, description, label, title, guests, has_thumbnail)
    return titles


def titles_if_readable(request: Request, sessions: list[str]) -> dict[str, SessionTitle]:
    """Name sessions for a page that must work without the records and the session index. Blocks."""
    with suppress(CommandError):
        annotated = annotations_of(request.app.state.ask.home.path, sessions)
        return titles_of(request, {name: annotated[name]["label"] if name in annotated else "" for name in sessions})
    return {}


def _guest_name(guest: DescribedGuest, own_names: PeerNames, localizer: Localizer) -> str:
    """Return the owner's name for a guest, or else the guest's own in quotation marks, because it is not verified."""
    if name := own_names.get(guest.node):
        return _isolated(name)
    return localizer.gettext("“{name}”", name=_isolated(guest.given)) if guest.given else ""


def _isolated(name: str) -> str:
    """Shorten a name, and keep right-to-left letters in it from reordering the title around it."""
    name = name if len(name) <= _NAME_CHARACTERS else f"{name[: _NAME_CHARACTERS - 1]}…"
    return name if name.isascii() else f"\u2068{name}\u2069"


def _default_title(description: Description, guests: list[str], localizer: Localizer) -> str:
    _, ngettext = localizer.gettext, localizer.ngettext
    if description.is_deleted:
        return _("Deleted session")
    if description.device:
        return _("Visit from {device}", device=_isolated(description.device))
    if guests:
        others = len(description.guests) - len(guests[:NAMED])
        rest = [ngettext("{count} other guest", "{count} other guests", others)] if others else []
        return _("Shared with {guests}", guests=localizer.list([*guests[:NAMED], *rest]))
    if description.guests:
        return ngettext("Shared with {count} guest", "Shared with {count} guests", len(description.guests))
    if description.applications:
        return _(
            "Recording of {applications}", applications=localizer.list([*map(_isolated, description.applications)])
        )
    if description.is_unvisited:
        return _("Shared, but no guest came")
    if description.started is None:
        return _("Session on another device")
    return _("Screen recording") if description.is_video else _("Recorded data")
