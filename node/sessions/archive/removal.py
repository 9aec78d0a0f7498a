"""The end of a link. The archive collects once more, and each side clears its part of the drop."""

import re
import time
from typing import Final, NamedTuple

from node.exits import CommandError, explain_os_errors
from node.files.file_lock import file_lock
from node.home.data_directory import Home
from node.home.layout import remove_tree
from node.objectstore.versions import has_versioning
from node.sessions.archive.collecting import collect
from node.sessions.archive.drop import PARCELS, is_separate, open_store
from node.sessions.archive.links import ArchiveLinks, Side
from node.sessions.archive.rescans import has_scanned
from node.sessions.archive.status import versioning_warning
from node.sessions.local import LocalSessions
from node.sessions.local_fallback import NodeCaller
from node.sessions.read_home import open_for_reading
from node.sessions.received.playable import are_intact
from node.sessions.records import has_recording, load
from node.upkeep.hosting import is_hosted
from pipeline import durable

COLLECTION_WAIT_S: Final = 60.0
"""How long a removal waits for the running node's last collection."""
_POLL_S: Final = 0.25


class LastCollection(NamedTuple):
    """What a source would leave in the drop if it were removed now."""

    is_unfinished: bool
    """Whether deliveries are known to wait there, or are still being collected."""
    problem: str
    """Why they wait, or why that could not be found out."""


def collect_last(caller: NodeCaller, key: str) -> LastCollection:
    """Collect from a source before its removal. A running node does that, because it has the keys. Blocks."""
    links = ArchiveLinks(caller.home.archive)
    try:
        if not is_hosted(caller.home):
            collect(caller, only=key)
        elif not _await_collection(links):
            return LastCollection(True, "the running node has not finished collecting: try again in a few minutes")
    except CommandError as error:
        return LastCollection(links.last_round("from", key).waiting > 0, str(error))
    last = links.last_round("from", key)
    return LastCollection(last.waiting > 0, last.problem)


def _await_collection(links: ArchiveLinks) -> bool:
    with explain_os_errors(f"{links.path} cannot be written"):
        durable.touch(links.collection_request)
    until = time.monotonic() + COLLECTION_WAIT_S
    while links.collection_request.exists() and time.monotonic() < until:
        time.sleep(_POLL_S)
    return not links.collection_request.exists()


def _has_all_owed(home: Home, key: str) -> bool:
    """Return whether the library has intact chunks of each session that it owes an archive. Raises CommandError."""
    local = LocalSessions.of(home)
    for session in local.links.sessions("owed", key):
        with open_for_reading(local.records) as reader:
            kept = load(reader, session, with_heads=False) if has_recording(reader.get, session) else None
        if kept is not None and not are_intact(local.open_chunks(), kept.opening, kept.chunks):
            return False
    return True


def clear_drop(home: Home, side: Side, key: str) -> str:
    """Remove this node's objects from a link's drop, under the lock of its side. Return why some may stay, if so."""
    links = ArchiveLinks(home.archive)
    last = links.last_round(side, key)
    if not re.fullmatch("[0-9a-f]{16}", last.prefix):
        return ""
    try:
        link = links.load(side, key)
        with open_store(home, link) as store:
            names = sorted(store.names(f"{last.prefix}/"), reverse=True)
            if not names and last.is_separate and not is_separate(home, store):
                return f"no disk or share is mounted at {link.location}"
            has_parcels = any(f"/{PARCELS}/" in name for name in names)
            if has_parcels and (last.waiting or not has_scanned(home, key) or not _has_all_owed(home, key)):
                return "they were kept, because they may hold recordings that this node has lost"
            for name in names:
                store.remove(name)
            if has_versioning(store):
                links.note_versioning(link)
                return versioning_warning(link)
    except CommandError as error:
        return str(error)
    return ""


def remove_link(home: Home, side: Side, key: str) -> str:
    """Stop delivering or collecting. What was delivered stays. Return why the drop could not be cleared, if so."""
    links = ArchiveLinks(home.archive)
    with explain_os_errors(f"{home.archive} cannot be written"), file_lock(home.archive / side):
        obstacle = clear_drop(home, side, key)
        if side == "to":  # "What remains" still names it
            durable.make_directory(links.path / "former")
            durable.rename(links.path / side / key, links.path / "former" / key)
            remove_tree(links.path / "changed" / key)
        else:
            durable.remove(links.path / side / key)
        for file in (links.round_file(side, key), links.keys_file(side, key)):
            file.unlink(missing_ok=True)
    return obstacle
