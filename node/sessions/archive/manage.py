"""The actions that add archives and sources, and that queue earlier sessions."""

import os
from collections.abc import Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final, NamedTuple

import trio

from consensus.ids import SessionId
from node.backup_destinations.connection import probe_destination
from node.control.client import memory_file
from node.exits import ErrorId, NotFoundError, UsageError, explain_os_errors
from node.files.file_lock import file_lock
from node.home.data_directory import Home
from node.home.layout import remove_tree
from node.home.peer_names import PeerNames
from node.home.trial_restore import is_trial
from node.objectstore.backends import OTHER_URL
from node.objectstore.versions import has_versioning
from node.sessions.archive.drop import is_separate, open_store
from node.sessions.archive.links import ArchiveLinks, Counterpart, Side
from node.sessions.archive.removal import clear_drop
from node.sessions.archive.status import unqueued_sessions, versioning_warning
from node.sessions.library import close_interrupted
from node.sessions.local_fallback import NodeCaller
from node.sessions.open_home import open_for_writing
from node.sessions.read_home import open_for_reading, resolve_session
from node.sessions.recording.failures import explained_failures
from node.sessions.recording.journal_lock import is_recording
from node.sessions.records import has_own_recording
from node.store import StoreBusyError
from node.store.reading import has_store
from node.text.ordinary_text import fold_text, is_ordinary_line, normalise_text
from node.text.value_parsers import NAME_CHARACTERS_MAX
from node.wallet.handover import to_identity
from node.wallet.passphrases import public_node_id
from pipeline import durable
from pipeline.clock import wall_ms

DROP_BYTES: Final = 20 * 10**9
"""The default limit of what a workstation has in the drop at once."""
SOURCE_BYTES: Final = 200 * 10**9
"""The default limit of one source's sessions in the archive."""


@dataclass(frozen=True, slots=True)
class LinkRequest:
    """An archive or a source to add. For a known key, it replaces the former settings."""

    key: str
    name: str
    location: str
    limit: int | None = None
    keys_file: str = ""
    credentials: bytes = b""
    """The content of a credentials file to store, instead of `keys_file`."""
    region: str = ""
    addressing: str = "auto"


class AddedLink(NamedTuple):
    """The result of `add_link`."""

    link: Counterpart
    warnings: list[str]


def add_link(home: Home, side: Side, request: LinkRequest) -> AddedLink:
    """Add an archive or a source, if its drop can be written and read. Blocks; raises CommandError."""
    home.check()
    links = ArchiveLinks(home.archive)
    link = _checked(home, side, request)
    if any(fold_text(other.name) == fold_text(link.name) for other in links.readable(side) if other.key != link.key):
        raise UsageError(
            f"another key is called {link.name} already: choose another name, or if that key is wrong, remove it first",
            ErrorId.NAME_TAKEN,
        )
    with memory_file(request.credentials) as fd:
        tried = replace(link, keys_file=f"/proc/self/fd/{fd}") if request.credentials else link
        with open_store(home, tried) as store:
            probe_destination(store, append_only=False, alternative="choose another place")
            is_versioned, is_mounted = has_versioning(store), is_separate(home, store)
    warnings = [versioning_warning(link)] if is_versioned else []
    old = next((each for each in links.readable(side) if each.key == link.key), None)
    is_moved = old is not None and old.location != link.location
    with explain_os_errors(f"{home.archive} cannot be written"):
        durable.make_directory(links.path / side)
    with (
        explain_os_errors(f"{home.archive} cannot be written"),
        file_lock(home.archive / side) if is_moved else nullcontext(),
    ):
        if old is not None and is_moved and (obstacle := clear_drop(home, side, old.key)):
            warnings.append(f"this node's encrypted files may still be in {old.location}: {obstacle}")
        links.save_round(side, link.key, replace(links.last_round(side, link.key), is_separate=is_mounted), wall_ms())
        if is_versioned:
            links.note_versioning(link)
        if request.credentials:
            file = links.keys_file(side, link.key)
            durable.make_directory(file.parent)
            durable.replace(file, request.credentials)
            link = replace(link, keys_file=str(file))
        if side == "to" and link.key not in links.keys("to"):
            _take_over_waiting(links, link)
        links.save(side, link)
    PeerNames(home.names).set(link.key, link.name)
    return AddedLink(link, warnings)


def _take_over_waiting(links: ArchiveLinks, link: Counterpart) -> None:
    """Queue what a removed archive of the same name never got, as after a mistyped key. Guests were told that name."""
    for key in links.keys("former"):
        if key != link.key and fold_text(links.name(key)) == fold_text(link.name):
            for session in links.sessions("owed", key):
                links.mark("owed", link.key, session)
            remove_tree(links.path / "owed" / key)


def _checked(home: Home, side: Side, request: LinkRequest) -> Counterpart:
    to_identity(b"", bytes.fromhex(request.key))  # refuses what is no public key
    if bytes.fromhex(request.key) == public_node_id(home):
        raise UsageError(
            "this is this node's own key: run `lucid-node archive status` on the other machine for its key"
        )
    name = normalise_text(request.name).strip()
    if not (0 < len(name) <= NAME_CHARACTERS_MAX and is_ordinary_line(name)):
        raise UsageError(
            f"a name has 1 to {NAME_CHARACTERS_MAX} printable characters",
            ErrorId.NAME_NOT_ONE_LINE,
            count=NAME_CHARACTERS_MAX,
        )
    location = _checked_location(home, request.location)
    if request.limit is not None and request.limit <= 0:
        raise UsageError("the limit must be more than 0: to stop deliveries, run `lucid-node archive remove NAME`")
    old = next((link for link in ArchiveLinks(home.archive).readable(side) if link.key == request.key), None)
    limit = request.limit or (old.limit if old else DROP_BYTES if side == "to" else SOURCE_BYTES)
    link = Counterpart(request.key, name, location, limit, old.since if old else wall_ms())
    if old is not None and old.location == location and not (request.keys_file or request.credentials):
        return replace(old, name=name, limit=limit, region=request.region or old.region)
    keys_file = request.keys_file and os.path.abspath(request.keys_file)
    return replace(link, keys_file=keys_file, region=request.region, addressing=request.addressing)


def _checked_location(home: Home, location: str) -> str:
    if not location:
        raise UsageError("name the directory or the bucket that both machines can reach")
    if not (OTHER_URL.match(location) or location.lower().startswith("s3:")):
        location = os.path.abspath(os.path.expanduser(location))
        if Path(location).resolve().is_relative_to(home.path.resolve()):
            raise UsageError(
                f"{location} is inside the data directory: choose one that both machines can reach",
                ErrorId.INSIDE_DATA_DIRECTORY,
            )
    return location


def find_link(home: Home, wanted: str) -> tuple[Side, str]:
    """Return the side and the key of the archive or source with a name or a key prefix. Raises CommandError."""
    home.check()
    links = ArchiveLinks(home.archive)
    sides: tuple[Side, ...] = ("to", "from")
    matches = [
        (side, link.key) for side in sides for link in links.readable(side) if fold_text(link.name) == fold_text(wanted)
    ]
    if not matches and len(wanted) >= 4:
        matches = [(side, key) for side in sides for key in links.keys(side) if key.startswith(wanted.lower())]
    if not matches:
        raise NotFoundError(f"no archive or source is called {wanted}: `lucid-node archive status` lists them")
    if len(matches) > 1:
        raise UsageError(f"{wanted} names several archives or sources: add one of them again under another name")
    return matches[0]


def _count_open(home: Home) -> int:
    if not has_store(home.store):
        return 0
    with open_for_reading(home.records) as reader:
        return reader.count("sessions") - reader.count("manifests")


def close_interrupted_sessions(caller: NodeCaller) -> None:
    """Close the sessions whose recorders have died, so that they can be delivered. A running node does that itself."""
    home = caller.home
    running = [is_recording(folder) for folder in home.journals.directories()]
    if is_trial(home.backups) or (all(running) and _count_open(home) <= len(running)):
        return

    async def close() -> None:
        async with open_for_writing(home, home.config(), secrets) as opened:
            await close_interrupted(opened.library, wall_ms, lambda _manifest: None)

    secrets = caller.unlock()
    with explained_failures(), suppress(StoreBusyError):
        trio.run(close)


def earlier_sessions(home: Home, key: str, named: Sequence[str] | None) -> list[SessionId]:
    """Return the named sessions, or with None all own ones that an archive neither has nor awaits."""
    if named is None:
        return unqueued_sessions(home, key)
    with open_for_reading(home.records) as reader:
        chosen = [*dict.fromkeys(resolve_session(reader, name) for name in named)]
        for session in chosen:
            if not has_own_recording(reader.get, session):
                raise UsageError(
                    f"session {session.hex()[:12]} was deleted or recorded by another node, so it cannot be delivered"
                )
        return chosen


def queue_sessions(home: Home, key: str, chosen: Sequence[SessionId]) -> None:
    """Owe sessions to an archive, even those that it has confirmed before. Raises UnavailableError."""
    with explain_os_errors(f"{home.archive} cannot be written"):
        for session in chosen:
            ArchiveLinks(home.archive).mark("owed", key, session)
