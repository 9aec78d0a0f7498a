"""Chain pruning: keeps a window of recent blocks, and first saves the data that this node needs from older ones.

    old blocks ──→ save evidence of own sessions and rewards of own accounts ──→ delete the blocks in batches
    execution state ──→ `node.chain.pruning`, in the executor process, whenever it has grown by a quarter

Each payroll builds on the previous one, so payout periods are closed before their blocks are deleted. The blocks of the
last two periods are always kept.
"""

from collections.abc import AsyncIterator, Callable, Collection, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import trio

from consensus.encoding import MalformedError
from consensus.history.ancestry import key_of
from consensus.history.handover_log import HAND_OVERS
from consensus.history.proof import genesis_trust
from consensus.history.snapshot import PROOF
from consensus.history.succession import NEWEST
from consensus.ids import Address, Millis, NodeId, SessionId
from consensus.params import RULES_3
from node.accounts.rewards_api import RewardsApi
from node.chain.execution.worker_protocol import Verbs
from node.chain.follower import Chain
from node.chain.outbox_rows import OUTBOX, read_wanted
from node.control.server import ControlServer
from node.exits import CommandError
from node.files.failures import FailureStreak
from node.home.settings import AUTO
from node.network_spec.consensus_rules import law_of
from node.network_spec.network_file import NetworkTerms
from node.payouts.payrolls.period_close import PayrollCalculator
from node.runtime.calendar_waits import wait_period
from node.runtime.log import EventLog
from node.sessions.onchain.anchor_evidence import (
    EVIDENCE,
    NotAnchoredError,
    encode_evidence,
    gather_without_hand_overs,
    is_close_final,
    split_evidence,
)
from node.sessions.onchain.former_rows import FORMER, evidence_key
from node.sessions.open_home import OpenHome
from node.store import Delete, Key, Put, Store
from node.store.chainrows import read_rows

PAGE_BLOCKS: Final = 256
"""The number of blocks deleted in one commit."""
PARTS: Final = 30
"""The window advances in steps of 1/PARTS of its length."""


class CopiedRows:
    """An in-memory copy of some store rows, which a thread can read even if the store is remapped meanwhile."""

    def __init__(self, rows: Mapping[tuple[str, Key], bytes | None]) -> None:
        self._rows = {key: value for key, value in rows.items() if value is not None}

    def get(self, table: str, key: Key) -> bytes | None:
        """Return the value of a row."""
        return self._rows.get((table, key))

    def scan(
        self, table: str, prefix: Key = (), start: Key | None = None, reverse: bool = False, limit: int | None = None
    ) -> Iterable[tuple[Key, bytes]]:
        """Return the rows of a table whose keys start with `prefix`, in key order."""
        del start, reverse, limit
        return sorted(
            (key, row) for (of, key), row in self._rows.items() if of == table and key[: len(prefix)] == prefix
        )

    def count(self, table: str) -> int:
        """Return the number of copied rows of a table."""
        return sum(of == table for of, _ in self._rows)


class _FetchedRows(CopiedRows):
    """A row source that scans the given rows and fetches single rows from the store, on trio's thread.

    The blocks of a session that ran for months do not all fit into memory.
    """

    def __init__(self, rows: Mapping[tuple[str, Key], bytes], store: Store) -> None:
        super().__init__(rows)
        self._store = store

    def get(self, table: str, key: Key) -> bytes | None:
        """Return the value of a row."""
        return trio.from_thread.run_sync(self._store.peek, table, key)


class AnchorSaver:
    """The task that copies each closed session's final anchors to the table FORMER, where backups include them."""

    def __init__(self, store: Store, folder: Path, terms: NetworkTerms) -> None:
        self._store = store
        self._folder = folder
        self._network = terms.network
        self._trust = genesis_trust(law_of(terms))
        self._slot_s = terms.genesis.timing.slot_s

    async def run(self) -> None:
        """Save the anchors whenever finality has advanced, until cancelled."""
        saved_at = None
        while True:
            await wait_period(self._slot_s)
            if saved_at != (saved_at := self._store.peek(PROOF, (NEWEST,))):
                await self.save()

    async def save(self) -> None:
        """Save the new handovers, which all sessions share, and then the evidence of sessions that have none."""
        last = [
            key[2:] async for key, _ in self._store.scan(FORMER, (self._network, HAND_OVERS), reverse=True, limit=1)
        ]
        async for key, row in self._store.scan(HAND_OVERS, start=last[0] if last else None):
            if self._store.peek(FORMER, (self._network, HAND_OVERS, *key)) is None:
                await self._store.commit([Put(FORMER, (self._network, HAND_OVERS, *key), row)])
        async for key, _ in self._store.scan("manifests"):
            assert isinstance(key[0], bytes)
            session = SessionId(key[0])
            if not (
                self._store.peek(EVIDENCE, key[:1]) or self._store.peek(FORMER, evidence_key(self._network, session))
            ):
                await self._save_session(session)

    async def _save_session(self, session: SessionId) -> None:
        calls = {(OUTBOX, key): row async for key, row in self._store.scan(OUTBOX, (session,))}
        if calls and (row := await trio.to_thread.run_sync(self._gather, session, _FetchedRows(calls, self._store))):
            parts = split_evidence(session, row).items()
            await self._store.commit([Put(FORMER, (self._network, EVIDENCE, *key), part) for key, part in parts])

    def _gather(self, session: SessionId, rows: _FetchedRows) -> bytes | None:
        """Return a session's evidence once its close is final. `verify` and `export` explain why there is none."""
        with suppress(NotAnchoredError, MalformedError), read_rows(self._folder) as chain:
            if is_close_final(session, rows, chain.get):
                return encode_evidence(gather_without_hand_overs(session, rows, chain.get, self._trust, shortest=True))
        return None


class ChainRetention:
    """The task that prunes the chain to the configured window."""

    def __init__(
        self,
        opened: OpenHome,
        terms: NetworkTerms,
        chain: Chain,
        closing: PayrollCalculator,
        accounts: Collection[Address],
        control: ControlServer,
        now: Callable[[], Millis],
        log: EventLog,
    ) -> None:
        self._store = opened.store
        self._folder = opened.home.chain
        self._chain = chain
        self._trust = genesis_trust(law_of(terms))
        self._log = log
        self._unproven = FailureStreak(opened.home.path, "evidence")
        self._evidence_problem = ""
        self._closing = closing
        self._earnings = RewardsApi(chain, accounts, now, opened.store)
        self._earnings.register(control)
        timing = terms.genesis.timing
        self._epoch_s = timing.hour_slots * timing.slot_s
        me = NodeId(opened.secrets.identity.public)
        is_bootstrap = me in {bootstrap.node for bootstrap in terms.bootstrap_nodes}
        wanted = opened.config.chain_blocks(timing.slot_s, is_met_first=is_bootstrap)
        self._blocks = wanted and max(wanted, 2 * timing.month_hours * timing.hour_slots)
        """The length of the window in blocks, or 0 to keep all blocks."""
        self._is_asked = bool(opened.config.rpc)
        """Whether JSON-RPC clients may query account state at any block of the window."""
        self._is_archive = not wanted and (self._is_asked or opened.config.chain_keep != AUTO)
        """Whether all past account states are kept as well as all blocks."""

    async def run(self) -> None:
        """Prune once per epoch until cancelled."""
        while not self._is_archive:
            await self.prune()
            await wait_period(self._epoch_s)

    async def prune(self) -> None:
        """Delete blocks outside the window, if there are enough of them, and account state before the last snapshot."""
        final = self._chain.participant.finalised
        tree = self._chain.participant.tree
        # Under earlier rules, the node can be rolled back to a release that reads only plain rows.
        is_compressed = tree.parent(tree.root).checkpoint.rules >= RULES_3
        if not self._blocks and not is_compressed:
            return
        first = max(0, final.past.height - self._blocks) if self._blocks else 0
        begins = await self._oldest_height()
        if (
            first - begins > self._blocks // PARTS
            and await self._close_payrolls(first - begins)
            and await self._store_evidence(first)
        ):
            await self._earnings.archive(begins, first)
            await self._delete_blocks(first)
            self._log.info("chain.cut", first=first, blocks=first - begins)
        else:
            first = min(first, begins)  # evidence, rewards and payrolls still need the execution results
        at = final.snapshots.point
        accounts = first if self._is_asked or at is None else final.past.height_of(at.block) or first
        if accounts:
            await self._chain.executor.ask(Verbs.PRUNE, first, accounts, is_compressed)

    async def archive_earnings(self) -> None:
        """Save the rewards of all final blocks, which the gap before a checkpoint would hide."""
        await self._earnings.archive(await self._oldest_height(), self._chain.final_number + 1)

    async def _close_payrolls(self, overdue: int) -> bool:
        """Close the payout periods that have ended.

        Return False if that failed and should be retried. Retries stop after half a window.
        """
        try:
            await self._closing.catch_up()
        except CommandError as error:
            self._log.warning("payroll.unclosed", reason=str(error))
            return overdue >= self._blocks // 2
        return True

    async def _oldest_height(self) -> int:
        """Return the height of the oldest stored block."""
        async for key, _ in self._store.scan("chain", limit=1):
            return int.from_bytes(bytes(key[0]), "big")  # type: ignore[arg-type]
        return 0

    async def _delete_blocks(self, first: int) -> None:
        while True:
            rows = [(key, name) async for key, name in self._store.scan("chain", limit=PAGE_BLOCKS)]
            gone = [(key, name) for key, name in rows if key < (key_of(first),)]
            tables = ("blocks", "heights")
            ops = [Delete("chain", key) for key, _ in gone]
            ops += [Delete(table, (name,)) for table in tables for _, name in gone]
            if not gone:
                return
            await self._store.commit(ops)

    # ------------------------------------------------------------------ evidence

    async def _store_evidence(self, first: int) -> bool:
        """Store evidence for sessions that were opened before block `first` and have none yet.

        Return False if that should be retried. A session that still has no evidence after another half window ran for
        too long, and gets none.
        """
        again = False
        self._evidence_problem = ""
        async for session, rows in self._sessions_without_evidence():
            wanted = [read_wanted(row) for (_, key), row in rows.items() if key[1] != "commit"]
            blocks = [call.block for call in wanted if call.name]
            if blocks and min(blocks) < first:
                # an open session may still be closed
                is_kept = len(blocks) == len(wanted) or first - min(blocks) >= self._blocks // 2
                is_kept = is_kept and await self._store_session_evidence(session, rows)
                again |= not is_kept and first - min(blocks) < self._blocks // 2
        if self._evidence_problem:
            self._unproven.add(self._evidence_problem)
        else:
            self._unproven.reset()
        return not again

    async def _sessions_without_evidence(self) -> AsyncIterator[tuple[SessionId, dict[tuple[str, Key], bytes]]]:
        """Yield each session that has no stored evidence, with its outbox rows, one session at a time."""
        session = SessionId(b"")
        is_proven = True
        rows = dict[tuple[str, Key], bytes]()
        async for key, row in self._store.scan(OUTBOX):
            if not isinstance(key[0], bytes):
                continue
            if key[0] != session:
                if rows:
                    yield session, rows
                session = SessionId(key[0])
                rows = {}
                is_proven = self._store.peek(EVIDENCE, (session,)) is not None
            if not is_proven:
                rows[OUTBOX, key] = row
        if rows:
            yield session, rows

    async def _store_session_evidence(self, session: SessionId, rows: Mapping[tuple[str, Key], bytes]) -> bool:
        try:
            row = await trio.to_thread.run_sync(self._gather_evidence, session, _FetchedRows(rows, self._store))
        except (NotAnchoredError, MalformedError, OSError) as error:
            self._log.warning("chain.unproven", session=session, reason=str(error))
            self._evidence_problem = (
                f"the proof of session {session.hex()[:8]} cannot be saved before its blocks are pruned ({error}): "
                "run `lucid-node scrub`, or raise chain.keep"
            )
            return False
        await self._store.commit([Put(EVIDENCE, key, part) for key, part in split_evidence(session, row).items()])
        return True

    def _gather_evidence(self, session: SessionId, rows: Any) -> bytes:
        with read_rows(self._folder) as chain:
            return encode_evidence(gather_without_hand_overs(session, rows, chain.get, self._trust))
