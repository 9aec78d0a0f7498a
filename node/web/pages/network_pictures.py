"""The data of the Network page's two pictures, whose size does not depend on that of the network."""

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from node.control.client import ask
from node.exits import CommandError
from node.home.data_directory import Home
from node.network_spec.inspection_calls import BLOCKS, PEERS, BlocksArguments, PeerRow, SlotList

_PEERS_DRAWN: Final = 16
_SLOTS_DRAWN: Final = 30


class PeerMark(NamedTuple):
    """One peer, or all the remaining ones of a state."""

    state: str
    peer: PeerRow | None
    others: int = 0


class NetworkPictures(NamedTuple):
    """What the pictures and their tables show."""

    peers: list[PeerRow]
    marks: list[PeerMark]
    chain: SlotList | None
    misses: list[tuple[str, int]]
    """The slots that each leader has missed, most first."""


def peer_marks(peers: Sequence[PeerRow]) -> list[PeerMark]:
    """Give a few peers marks of their own, sharing the room among the states, and sum up the others."""
    by_state: dict[str, list[PeerRow]] = {}
    for peer in peers:
        by_state.setdefault(peer["state"], []).append(peer)
    turns = sorted((state == "untried", turn, state) for state, rows in by_state.items() for turn in range(len(rows)))
    room = Counter(state for _, _, state in turns[:_PEERS_DRAWN])
    marks = []
    for state, rows in by_state.items():
        marks += [PeerMark(state, peer) for peer in rows[: room[state]]]
        if others := len(rows) - room[state]:
            marks.append(PeerMark(state, None, others))
    return marks


def network_pictures(home: Home) -> NetworkPictures:
    """Ask the daemon for its peers and recent slots. Blocks."""
    peers, chain = list[PeerRow](), None
    with suppress(CommandError):  # the network has no chain, or the daemon is of an earlier release
        peers = [row for row in ask(home.path, PEERS)["peers"] if not row.get("stranger")]
        chain = ask(home.path, BLOCKS, BlocksArguments(slots=_SLOTS_DRAWN))
    misses = Counter(leader for row in (chain["slots"] if chain else ()) for leader in row["missed"] or ())
    return NetworkPictures(peers, peer_marks(peers), chain, misses.most_common())
