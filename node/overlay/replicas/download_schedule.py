"""The rules of download audits, without I/O: which replicas to download, and when to replace their storage node.

A challenge shows that a storage node has the bytes, not that it serves them. Each passed challenge earns credit towards
the download of a whole replica from that node. All audits together stay within EPOCH_BYTES per epoch on average,
unless one fails. Holders make them too, since the owner may be gone. See docs/internals/protocol.md §4.
"""

from collections.abc import Callable, Generator, Iterator
from enum import Enum
from typing import Final, NamedTuple

from consensus.ids import Digest, NodeId
from consensus.replicas.deposits import Deposit
from node.overlay.replica_protocol.host_messages import Challenged, RejectReplica
from node.overlay.replica_protocol.limits import ReplicateLimits
from node.overlay.replicas.inventory import Inventory

CREDIT_BYTES: Final = 64 << 10
"""The download credit that a passed challenge adds for its storage node."""
FIRST_CREDIT_BYTES: Final = 1 << 20
EPOCH_BYTES: Final = ReplicateLimits().download_bytes
"""The budget of all audits for an epoch. A download may overdraw it, which delays the next."""
RECENT: Final = 64
"""Chunks that are remembered for each storage node. After one failure all of them are audited."""
AUDITS: Final = 4
"""Storage nodes that are audited in an epoch, apart from those that are failing."""
TIMEOUTS: Final = 3
"""The number of consecutive timeouts, from a node that passes challenges, that counts as a refusal."""
CONCLUSIVE: Final = 3
"""Consecutive failed replicas after which a holder rejects the other remembered ones without downloading them."""
RETEST_EPOCHS: Final = 24
"""Epochs until a holder then tries a node again that sent corrupt data. Trying one that refuses costs nothing."""


class DownloadOutcome(Enum):
    """How a download ended."""

    INTACT = "the replica is intact"
    TIMED_OUT = "the storage node did not finish in time"
    REFUSED = "the storage node does not serve it"
    CORRUPT = "the storage node serves corrupt data"


_FAILURES: Final = frozenset({DownloadOutcome.REFUSED, DownloadOutcome.CORRUPT})


class AuditDownload(NamedTuple):
    """Request to the host: download this replica, and call `DownloadSchedule.report` before taking the next step."""

    holder: NodeId
    chunk: Digest
    root: Digest
    size: int


class _Account:
    """The audits of one storage node."""

    def __init__(self) -> None:
        self.credit = FIRST_CREDIT_BYTES
        self.recent: dict[Digest, None] = {}
        self.timeouts = 0
        self.failures = 0
        """The replicas that have failed since the last intact one."""
        self.retest_epoch = 0
        self.was_audited = False


class DownloadSchedule:
    """One node's download audits. `size_of` lets a simulation charge more bytes than its replicas have."""

    def __init__(
        self, me: NodeId, inventory: Inventory, size_of: Callable[[Deposit], int] = lambda deposit: deposit.size
    ) -> None:
        self._me = me
        self._inventory = inventory
        self._size_of = size_of
        self._budget = 0
        self._epoch = 0
        self._outcome = DownloadOutcome.INTACT
        self._accounts: dict[NodeId, _Account] = {}
        """The storage node that was audited longest ago comes first."""

    def on_challenged(self, fact: Challenged) -> None:
        """Remember a replica whose storage node has shown that it is online and knows us as a member of the chunk."""
        deposit = self._inventory.deposit(fact.chunk) if fact.passed else None
        if deposit is None or not self._inventory.audits_downloads(deposit):
            return
        account = self._accounts.get(fact.holder) or self._accounts.setdefault(fact.holder, _Account())
        account.credit = min(account.credit + CREDIT_BYTES, max(account.credit, self._size_of(deposit)))
        account.recent[fact.chunk] = None
        if len(account.recent) > RECENT:
            del account.recent[next(iter(account.recent))]

    def report(self, outcome: DownloadOutcome) -> None:
        """Record the outcome of the download that `run_epoch` yielded last."""
        self._outcome = outcome

    def run_epoch(self) -> Iterator[AuditDownload | RejectReplica]:
        """Yield an epoch's downloads, and the commands that replace the storage nodes which fail them."""
        self._budget = min(self._budget + EPOCH_BYTES, EPOCH_BYTES)
        self._epoch += 1
        audited = 0
        for node, account in sorted(self._accounts.items(), key=lambda entry: entry[1].was_audited):
            if account.failures and not account.timeouts:
                yield from self._audit(node, account)
            elif audited < AUDITS and self._budget > 0 and (yield from self._audit(node, account)):
                audited += 1
                self._accounts[node] = self._accounts.pop(node)

    def _audit(self, node: NodeId, account: _Account) -> Generator[AuditDownload | RejectReplica, None, bool]:
        """Download replicas from a storage node, one unless it fails; return whether any was due."""
        has_failed = was_due = False
        for chunk in [*account.recent]:
            deposit = self._inventory.deposit(chunk)
            j = self._inventory.live_replicas(chunk).get(node)
            if deposit is None or j is None:
                account.recent.pop(chunk, None)
                continue
            if not has_failed and not self._charge(account, deposit):
                break
            account.recent.pop(chunk, None)
            was_due = account.was_audited = True
            is_ours = deposit.owner == self._me
            if not is_ours and account.failures >= CONCLUSIVE and (has_failed or self._epoch < account.retest_epoch):
                yield RejectReplica(chunk, node, is_corrupt=False)
                continue
            download = AuditDownload(node, chunk, deposit.roots[j], deposit.size)
            outcome = yield from self._download(account, download)
            # Download twice, so that one garbled or refused transfer does not replace a node.
            if outcome in _FAILURES and (yield from self._download(account, download)) is outcome:
                has_failed = True
                account.failures += 1
                yield RejectReplica(chunk, node, is_corrupt=outcome is DownloadOutcome.CORRUPT)
            elif not (has_failed and is_ours) or account.timeouts:
                break
        return was_due

    def _charge(self, account: _Account, deposit: Deposit) -> bool:
        """Charge a download to the node's credit and to the budget, or return False if it has to wait for credit."""
        if account.failures:
            return True
        size = self._size_of(deposit)
        # Two holders may share a single chunk, whose challenges would take a month to earn the first download.
        if size > account.credit and (account.was_audited or deposit.owner == self._me):
            return False
        account.credit = max(0, account.credit - size)
        self._budget -= size
        return True

    def _download(self, account: _Account, download: AuditDownload) -> Generator[AuditDownload, None, DownloadOutcome]:
        yield download
        outcome = self._outcome
        account.timeouts = account.timeouts + 1 if outcome is DownloadOutcome.TIMED_OUT else 0
        if outcome is DownloadOutcome.INTACT:
            account.failures = 0
        if outcome is DownloadOutcome.CORRUPT:
            account.retest_epoch = self._epoch + RETEST_EPOCHS
        if outcome is DownloadOutcome.TIMED_OUT and account.timeouts < TIMEOUTS:
            account.recent.clear()  # it may be offline, so it is tried again only after it has passed a challenge
        return DownloadOutcome.REFUSED if account.timeouts >= TIMEOUTS else outcome
