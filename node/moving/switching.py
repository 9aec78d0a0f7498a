"""Switches a data directory to the network in HOME/network.next, or to none if that file is empty.

    1  set aside   copy the evidence and other rows of the old network; then rename HOME/network into HOME/networks
    2  clear       delete its chain, peers and placements
    3  enter       put back what was set aside for the new network; then rename HOME/network.next to HOME/network

Each step can be repeated, and the two renames record the progress, so the next daemon or `network move` finishes a move
that was interrupted. The caller has the store open and runs nothing else on it. No step needs the keys.
"""

import shutil
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import trio

from consensus.encoding import MalformedError
from consensus.history.handover_log import HAND_OVERS
from consensus.history.proof import genesis_trust
from consensus.ids import Digest, Network, SessionId
from consensus.signing import KeyPair
from node.files.failures import clear_failure, kind_of, load_failures
from node.home.data_directory import Home
from node.home.replica_location import replica_directory
from node.joining.sync.trusted_block import TRUSTED_BLOCK
from node.network_spec.consensus_rules import law_of
from node.network_spec.membership import former_network_file, joined_network, read_next_network
from node.network_spec.network_file import NetworkTerms
from node.sessions import parts
from node.sessions.deletions.queries import LEAVING
from node.sessions.index.editions import editions_of
from node.sessions.onchain.former_rows import FORMER, evidence_key
from node.sessions.replicas.placement import PLACEMENTS
from node.sessions.storage.replica_disk import DISK_FAILURE, MOVE_FAILURE
from node.sessions.storage.tiers import chunks_of
from node.store import Delete, Key, Put, Store
from node.store.chainrows import read_rows
from node.store.chunks.fanout import folders
from node.store.reading import has_store
from node.wallet.eras import mark_moved, settle_after_move
from pipeline import durable

PARKED: Final = "parked"
"""Like FORMER, for the rows that backups leave out because they must never be stale."""
_PAGE_ROWS: Final = 256
_NETWORK_ACTIVITIES: Final = frozenset(
    {
        "checkpoint",
        "contacts",
        "evidence",
        "final-block",
        "index-log",
        "onion",
        "payloads",
        "payout-problem",
        "payouts-due",
        "traffic",
        DISK_FAILURE,
        MOVE_FAILURE,
    }
)
"""Background work that may never run again after a move, so that nothing else would clear its failure."""
_SET_ASIDE: Final = {
    **dict.fromkeys(parts.ARCHIVED_ON_MOVE, FORMER),
    **dict.fromkeys(parts.PARKED_ON_MOVE, PARKED),
}


def next_network(home: Home) -> NetworkTerms | None:
    """Return the destination of the unfinished move, or None for standalone use. Raises OSError, CommandError."""
    home.next_network.stat()  # raises FileNotFoundError if no move is unfinished
    return read_next_network(home)


async def finish_move(home: Home, store: Store) -> None:
    """Carry out the requested move, if there is one. Raises OSError, NoSpaceError, CommandError."""
    if not home.next_network.exists():
        return
    new = next_network(home)
    if (old := joined_network(home)) is not None:
        await _set_aside(home, store, old)
    await _clear(home, store)
    if new is None:
        home.next_network.unlink()
        durable.sync(home.path)
    else:
        await _put_back(home, store, new.network)
        home.next_is_network.unlink(missing_ok=True)
        _rename(home.next_network, home.network)


def settle_voting_keys(home: Home, identity: KeyPair, terms: NetworkTerms) -> None:
    """After a move, make the node wait like a restored voter unless its keys cannot have signed in this network.

    That is certain only on the first visit to a network that is younger than the data directory.
    """
    is_older = terms.genesis.created < home.keys_since()

    def may_have_signed() -> bool:
        return is_older or former_network_file(home.former_networks, terms.network).exists()

    settle_after_move(home.eras, identity, may_have_signed)


async def _set_aside(home: Home, store: Store, terms: NetworkTerms) -> None:
    network = terms.network
    await _copy(store, HAND_OVERS, (), FORMER, (network, HAND_OVERS))
    await _save_evidence(home, store, terms)
    await editions_of(store, SessionId(bytes(32)), ())  # indexes the metadata archives while their placements exist
    for table, aside in _SET_ASIDE.items():
        await _delete(store, aside, (network, table))
        await _copy(store, table, (), aside, (network, table))
    file = former_network_file(home.former_networks, network)
    for path in (home.payrolls, home.contacts, home.invited):
        _rename(path, file.with_name(path.name))
    replicas = replica_directory(home)
    for folder in folders(replicas):  # the directory itself may be another disk
        _rename(folder, replicas / network.hex() / folder.name)
    _rename(home.network, file)


async def _save_evidence(home: Home, store: Store, terms: NetworkTerms) -> None:
    """Store the final anchors of every session, so that its proof does not need the chain."""
    from node.sessions.onchain import anchor_evidence  # the Ethereum libraries take 0.3 s to import

    rows = _StoreRows(store)
    trust = genesis_trust(law_of(terms))
    with ExitStack() as stack:
        chain: Callable[[bytes], bytes | None] = dict[bytes, bytes]().get
        if has_store(home.chain):
            chain = stack.enter_context(read_rows(home.chain)).get
        async for key, _ in store.scan("sessions"):
            assert isinstance(key[0], bytes)
            session = SessionId(key[0])
            await trio.lowlevel.checkpoint()
            try:
                evidence = anchor_evidence.gather_without_hand_overs(session, rows, chain, trust, shortest=True)
                anchor_evidence.complete(evidence, rows, trust, from_genesis=False)
            except (anchor_evidence.NotAnchoredError, MalformedError):
                continue  # the next network anchors it late
            prefix = evidence_key(terms.network, session)
            split = anchor_evidence.split_evidence(session, anchor_evidence.encode_evidence(evidence))
            saved = dict(rows.scan(FORMER, prefix))
            if _count_anchors(saved.values()) < len(evidence.anchors):  # an earlier stay may have saved more
                wanted = {(*prefix, *key[1:]): part for key, part in split.items()}
                stale = [Delete(FORMER, key) for key in saved.keys() - wanted.keys()]
                await store.commit([*stale, *(Put(FORMER, key, part) for key, part in wanted.items())])


def _count_anchors(saved: Iterable[bytes]) -> int:
    from node.chain.evidence import read_evidence

    try:
        return len(read_evidence(b"".join(saved)).anchors)
    except MalformedError:
        return 0


async def _clear(home: Home, store: Store) -> None:
    mark_moved(home.eras)
    for table in (*parts.DELETED_ON_MOVE, *_SET_ASIDE):
        if table != PLACEMENTS:
            await _delete(store, table)
    chunks = chunks_of(home)

    def forget_placement(key: Key, _value: bytes) -> list[Delete]:
        # That of a missing chunk cannot be computed again, and the session's metadata archive needs it.
        return [Delete(PLACEMENTS, key)] if isinstance(key[0], bytes) and chunks.has(Digest(key[0])) else []

    await _for_each_row(store, PLACEMENTS, (), forget_placement)
    await trio.to_thread.run_sync(_empty, home.chain)
    if (trusted := TRUSTED_BLOCK.read(home.trusted_block)) and trusted.block.voters:  # not the new invitation's
        home.trusted_block.unlink()
    for file in (home.leaving, home.provisional, home.offered_checkpoint, home.accepted_checkpoint):
        file.unlink(missing_ok=True)
    for activity in load_failures(home.path):
        if kind_of(activity) in _NETWORK_ACTIVITIES:
            clear_failure(home.path, activity)


async def _put_back(home: Home, store: Store, network: Network) -> None:
    """Restore the replicas and books of an earlier stay, and withdraw the files that were deleted since."""
    for table, aside in _SET_ASIDE.items():
        await _copy(store, aside, (network, table), table, ())

    def withdraw_if_deleted(key: Key, _value: bytes) -> list[Put | Delete]:
        return [Delete(PLACEMENTS, key), Put(LEAVING, key, b"")] if store.peek("files", key) is None else []

    await _for_each_row(store, PLACEMENTS, (), withdraw_if_deleted)
    for path in (home.payrolls, home.contacts, home.invited):
        _rename(former_network_file(home.former_networks, network).with_name(path.name), path)
    replicas = replica_directory(home)
    for folder in folders(replicas / network.hex()):
        _rename(folder, replicas / folder.name)


async def _for_each_row(
    store: Store, table: str, prefix: Key, change: Callable[[Key, bytes], Sequence[Put | Delete]]
) -> None:
    after = None
    while rows := store.peek_rows(table, prefix, after, _PAGE_ROWS):
        if changes := [one for key, value in rows for one in change(key, value)]:
            await store.commit(changes)
        after = rows[-1][0]


async def _copy(store: Store, table: str, prefix: Key, to_table: str, to_prefix: Key) -> None:
    await _for_each_row(store, table, prefix, lambda key, row: [Put(to_table, (*to_prefix, *key[len(prefix) :]), row)])


async def _delete(store: Store, table: str, prefix: Key = ()) -> None:
    await _for_each_row(store, table, prefix, lambda key, _value: [Delete(table, key)])


def _rename(source: Path, target: Path) -> None:
    """Rename a file or directory durably, unless it is gone already."""
    if not source.exists():
        return
    for folder in (target.parent.parent, target.parent):
        if not folder.exists():
            folder.mkdir(mode=0o700)
            durable.sync(folder.parent)
    durable.rename(source, target)


def _empty(folder: Path) -> None:
    """Delete the contents of a directory, which may be a link or a mount point."""
    if not folder.exists():
        return
    for entry in folder.iterdir():
        if not entry.is_dir():
            entry.unlink()
        elif entry.name != "lost+found":
            shutil.rmtree(entry)
    durable.sync(folder)


class _StoreRows:
    """An open store as a row source that scans forwards."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.get = store.peek
        self.count = store.count

    def scan(
        self, table: str, prefix: Key = (), start: Key | None = None, reverse: bool = False, limit: int | None = None
    ) -> Iterable[tuple[Key, bytes]]:
        assert (start, reverse, limit) == (None, False, None)
        after = None
        while rows := self._store.peek_rows(table, prefix, after, _PAGE_ROWS):
            yield from rows
            after = rows[-1][0]
