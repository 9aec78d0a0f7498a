"""The workstation that recorded a session, and the names by which a selection or an account's limit refers to it."""

import re
from collections.abc import Iterable
from contextlib import suppress
from typing import Final, NamedTuple

from consensus.encoding import MalformedError
from consensus.ids import SessionId
from consensus.records import unpack
from node.exits import ErrorId, UsageError
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.sessions.archive.links import ArchiveLinks
from node.sessions.calls import SessionLocation
from node.sessions.read_home import open_for_reading
from node.sessions.received.rows import RECEIVED, read_received
from node.sessions.records import RowSource
from node.store.reading import has_store
from node.text.ordinary_text import fold_text
from pipeline.proofs.manifest import Signed, open_opening

THIS: Final = "this"
"""The name that stands for this node."""
_ID_PREFIX: Final = re.compile("[0-9a-f]{8,64}")
"""Shorter ones could be names, such as "cafe"."""


class Workstation(NamedTuple):
    """A node that records sessions. One that was set up anew has another ID, and may have the same name."""

    node: str
    name: str

    @property
    def title(self) -> str:
        """Its name, or else the start of its ID."""
        return self.name or self.node[:12]

    def is_called(self, folded: str) -> bool:
        """Return whether a result of `fold_text` is its whole name or a prefix of its ID."""
        return bool(self.name and fold_text(self.name) == folded) or is_node_prefix(folded, self.node)


def is_node_prefix(text: str, node: str) -> bool:
    """Return whether a text is enough of a node's ID to stand for it."""
    return _ID_PREFIX.fullmatch(text) is not None and node.startswith(text)


def recording_node(reader: RowSource, session: SessionId) -> str | None:
    """Return the ID of the node that recorded a session, or None if its records are absent or damaged."""
    with suppress(MalformedError):
        if (received := read_received(reader.get(RECEIVED, (session,)))) is not None:
            return received.recorder.hex()
        if (opening := reader.get("sessions", (session,))) is not None:
            return open_opening(unpack(Signed, opening)).identity.hex()
    return None


def workstation_of(where: SessionLocation) -> Workstation:
    """Return the workstation of a session that a paired device has recorded or received."""
    if "recorder" in where:
        return Workstation(where["recorder"], where.get("recorder_name", ""))
    return Workstation(where["node"], where["name"])


def own_workstation(home: Home) -> Workstation | None:
    """Return this node, unless its ID cannot be read without a passphrase."""
    from node.wallet.passphrases import public_node_id  # slow to load, and rarely needed

    node = public_node_id(home)
    return None if node is None else Workstation(node.hex(), THIS)


def source_workstations(home: Home, cache: dict[bytes, str | None] | None = None) -> list[Workstation]:
    """Return the nodes that deliver to this library or have a session in it, by name. Blocks; raises CommandError.

    A caller that asks often passes the same `cache`, so that only new sessions are read.
    """
    cache = {} if cache is None else cache
    if has_store(home.store):
        with open_for_reading(home.records) as reader:
            new = [session for _, session, _ in reader.scan_ids(RECEIVED) if session not in cache]
            cache |= {session: recording_node(reader, SessionId(session)) for session in new}
    nodes = {*ArchiveLinks(home.archive).keys("from"), *filter(None, [*cache.values()])}
    names = PeerNames(home.names)
    return sorted((Workstation(node, names.get(node)) for node in nodes), key=lambda each: each.title.casefold())


def resolve_workstations(home: Home, typed: Iterable[str]) -> frozenset[str]:
    """Return the node IDs of the workstations with these names or ID prefixes. Blocks; raises CommandError."""
    known = [*source_workstations(home), *filter(None, [own_workstation(home)])]
    nodes = set[str]()
    for name in typed:
        if not (matching := {each.node for each in known if each.is_called(fold_text(name))}):
            titles = ", ".join(dict.fromkeys(each.title for each in known))
            raise UsageError(
                f"this library knows no workstation {name!r}: choose from {titles}",
                ErrorId.INVALID_FIELD,
                field="recorder",
            )
        nodes |= matching
    return frozenset(nodes)
