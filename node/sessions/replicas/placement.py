"""The owner's placement records, from which the replication status can be read without a daemon.

    table        key             value
    placements   chunk           Placement
    dossiers     session         the Placement of its published metadata archive; removed if a file is placed again
    standing     "wanted"        the copies that make a session replicated, and whether all sessions are counted so
    replicas     "at", chunk     the nodes that hold it, kept by the state machine (node/overlay/replicas/custody)

Placements are stored independently of the state machine. Without them the replica roots would have to be recomputed,
and the owner's commitments would be unknown after a crash.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Annotated, ClassVar, Final, NamedTuple

from consensus.ids import Digest, SessionId
from consensus.records import Between, Most, Size, unpack
from consensus.replicas.deposits import REPLICA_BYTES_MAX
from consensus.replicas.placement import REPLICAS
from consensus.replicas.terms import COPIES_MAX
from node.overlay.replica_protocol.host_messages import Place
from node.overlay.replicas.custody import TABLE as CUSTODIES
from node.overlay.replicas.custody import live_holders
from node.overlay.replicas.custody_index import read_fields
from node.sessions.calls import SessionRow
from node.sessions.received.rows import RECEIVED
from node.sessions.summaries import Summary
from node.store import Key

PLACEMENTS: Final = "placements"
DOSSIERS: Final = "dossiers"
STANDING: Final = "standing"
WANTED: Final[Key] = ("wanted",)
NO_SEED: Final = Digest(bytes(32))
"""The placeholder seed of a placement whose storage nodes are not selected yet."""
NEWEST: Final = 7


@dataclass(frozen=True, slots=True)
class Placement:
    """The data that, with the session's secret, lets the owner encode and locate every replica of a chunk."""

    VERSION: ClassVar = 1
    session: Annotated[SessionId, Size(32)]
    generation: int
    """The generation of the master key from which the session's secret is derived."""
    chunk: Annotated[Digest, Size(32)]
    size: Annotated[int, Between(1, REPLICA_BYTES_MAX)]
    opened: int
    """The slot in which the chunk was committed on the chain, or else sealed. `seed` is from two slots later."""
    seed: Annotated[Digest, Size(32)]
    roots: Annotated[tuple[Annotated[Digest, Size(32)], ...], Most(REPLICAS)]

    @property
    def has_seed(self) -> bool:
        """Whether the seed that selects its storage nodes is known."""
        return self.seed != NO_SEED

    def order(self) -> Place:
        """Return the command that makes the replication state machine send the chunk to storage nodes."""
        return Place(self.chunk, self.size, self.roots, self.opened, self.seed)


class CopiesWanted(NamedTuple):
    """The number of copies that make a session replicated: the network's, or one on each other storage node.

    It decides only what is reported. Placement seeks at least R copies, and no deletion depends on it.
    """

    copies: int = REPLICAS
    is_counted: bool = True
    """Whether the stored counts of all sessions were computed with it."""


def read_copies_wanted(get: Callable[[str, Key], bytes | None]) -> CopiesWanted:
    """Return the number of copies that the daemon last wanted, or R if it has stored none."""
    match read_fields(get(STANDING, WANTED)):
        case [int(copies), bool(is_counted)] if 1 <= copies <= COPIES_MAX:
            return CopiesWanted(copies, is_counted)
        case _:
            return CopiesWanted()


def session_replication(
    of: Summary,
    dossier: Digest | None,
    copies: Callable[[Digest], int],
    here: Callable[[Digest], bool],
    wanted: int = REPLICAS,
    *,
    is_own: bool = True,
) -> SessionRow:
    """Return the replication status of a session, from the state of its chunks and its published metadata archive.

        here, missing   the number of chunks that are and are not stored locally
        replicated      the number of chunks with `wanted` replicas
        copies          the lowest replica count of any chunk, at most `wanted`
        owed            the number of replicas still to be placed, which only the recorder does

    A session counts as replicated only when its metadata archive is too.
    """
    held = [min(wanted, copies(file)) for file in of.files]
    present = sum(map(here, of.files))
    filed = dossier is not None and copies(dossier) >= wanted
    state = "open" if of.complete is None else "sealed" if of.complete else "incomplete"
    least = min(held, default=wanted)
    return {
        "session": of.session.hex(),
        "started": of.started,
        "state": "replicated" if of.complete is not None and filed and least == wanted else state,
        "complete": of.complete,
        "chunks": len(held),
        "here": present,
        "missing": len(held) - present,
        "replicated": held.count(wanted),
        "copies": least if held else 0,
        "copies_wanted": wanted,
        "owed": len(held) * wanted - sum(held) if is_own else 0,
        "filed": filed,
    }


def stored_replication(
    get: Callable[[str, Key], bytes | None], of: Summary, here: Callable[[Digest], bool]
) -> SessionRow:
    """Return a session's replication status from the store alone, as last persisted by the state machine."""

    def copies(chunk: Digest) -> int:
        row = get(CUSTODIES, ("at", chunk))
        return 0 if row is None else live_holders(row)

    filed = get(DOSSIERS, (of.session,))
    dossier = None if filed is None else unpack(Placement, filed).chunk
    wanted = read_copies_wanted(get).copies
    return session_replication(of, dossier, copies, here, wanted, is_own=get(RECEIVED, (of.session,)) is None)
