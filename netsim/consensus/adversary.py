"""The choices that a dishonest node has in the consensus. A designer subclasses `Adversary` to make them.

The node runs the daemon's consensus, so all that it signs is valid. An adversary decides what the node hears, who
hears from it and when, and whether it signs twice.
"""

from typing import NamedTuple

from consensus.blocks.state import State

__all__ = ["Adversary", "Record", "View"]


class Record(NamedTuple):
    """Something that a node broadcasts."""

    kind: str
    """One of "block", "vote", "report", "registration", "pool" and "endorsement"."""
    data: bytes
    is_twin: bool = False
    """Whether it is the second, conflicting version of a block or vote."""


class View(NamedTuple):
    """What one of the adversary's nodes knows when it decides. Nodes are numbered from 0."""

    node: int
    fellows: frozenset[int]
    """The adversary's nodes, including this one."""
    slot: int
    epoch: int
    until_vote_ms: int | None
    """The time until this node votes in this epoch, or None if that time has passed or it has no vote."""
    state: State
    """The consensus state of its own branch."""


class Adversary:
    """The honest conduct, which the daemon follows. One instance decides for all the adversary's nodes."""

    nodes = 1
    """The number of its nodes. They are the last voters."""

    def accepts(self, record: Record, sender: int, view: View) -> bool:
        """Return whether the node takes notice of another node's record."""
        del record, sender, view
        return True

    def delay(self, record: Record, peer: int, view: View) -> int | None:
        """Return after how many milliseconds a peer is sent one of the node's records, or None for never."""
        del record, peer, view
        return 0

    def equivocates(self, record: Record, view: View) -> bool:
        """Return whether the node signs a conflicting twin of its block or vote. `delay` decides who gets each."""
        del record, view
        return False

    def syncs(self, peer: int, view: View) -> bool:
        """Return whether the node serves missing blocks to a peer, and takes them from it."""
        del peer, view
        return True
