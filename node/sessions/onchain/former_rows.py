"""The table "former": the evidence and earnings from networks that the node has left, by (network, table, *key).

It also has the final anchors of the current network, because backups include this table but no blocks.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from consensus.ids import Network
from node.sessions.records import RowSource
from node.store import Key

FORMER: Final = "former"


def evidence_key(network: Network, session: bytes) -> Key:
    """Return the key that exists in FORMER if a former network has anchored a session."""
    return network, "evidence", session


def anchoring_networks(folder: Path, rows: RowSource, sessions: Iterable[str]) -> dict[str, list[str]]:
    """Return the names of the former networks whose final anchors are kept, for each session that has any.

    `folder` is `Home.former_networks`. Raises CommandError.
    """
    if not folder.exists():
        return {}
    from node.network_spec.membership import former_networks  # it loads the signature library

    names = {terms.network: terms.genesis.name for terms in former_networks(folder)}
    return {
        session: anchoring
        for session in sessions
        if (anchoring := [names[one] for one in names if rows.get(FORMER, evidence_key(one, bytes.fromhex(session)))])
    }


@dataclass(frozen=True, slots=True)
class FormerRows:
    """The rows of one former network, under their original tables and keys."""

    rows: RowSource
    network: Network

    def get(self, table: str, key: Key) -> bytes | None:
        """Return the value of a row."""
        return self.rows.get(FORMER, (self.network, table, *key))

    def scan(
        self, table: str, prefix: Key = (), start: Key | None = None, reverse: bool = False, limit: int | None = None
    ) -> Iterable[tuple[Key, bytes]]:
        """Iterate over rows; see `Store.scan`."""
        first = None if start is None else (self.network, table, *start)
        rows = self.rows.scan(FORMER, (self.network, table, *prefix), first, reverse, limit)
        return ((key[2:], value) for key, value in rows)

    def count(self, table: str) -> int:
        """Count the rows of a table."""
        return sum(1 for _ in self.scan(table))
