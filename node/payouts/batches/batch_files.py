"""Payment batches as the files that commands prepare, review and store."""

from base64 import b64decode
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from consensus.encoding import MalformedError
from consensus.records import pack
from node.control.client import ask, memory_file
from node.exits import CheckFailedError, CommandError, UsageError, explain_os_errors
from node.files.input_files import read_input
from node.files.output_files import output
from node.home.data_directory import Home
from node.network_spec.membership import current_payouts, joined_network
from node.network_spec.payout_config import Payouts
from node.payouts.batches.batch import (
    BATCH_BYTES_MAX,
    SIGNERS,
    Approval,
    BatchFile,
    PayrollOrder,
    check_approval,
    check_payable,
    is_ready,
    merge_batches,
    read_batch,
    transactions,
)
from node.payouts.batches.inbox import RECEIVED_BATCH, SIGNED_BATCH, BatchStep, batch_id, list_batches, next_batch
from node.payouts.calls import PAYOUT_DUTIES, PREPARE_BATCH, REVIEW_BATCH, PrepareBatchArguments, PrepareBatchResult
from node.payouts.multisig.signing import SigningReview, parse_accounts, review_signing
from node.payouts.multisig.signing_rule import SigningRule
from pipeline import durable
from pipeline.clock import wall_ms


@dataclass(frozen=True, slots=True)
class LoadedBatch:
    """A payment batch of this node's network, with the network's payout configuration."""

    file: BatchFile
    payouts: Payouts


@dataclass(frozen=True, slots=True)
class ReviewedBatch:
    """A batch that this node calculates the same, its transactions, and the number of payments awaiting KYC."""

    file: BatchFile
    orders: Sequence[PayrollOrder]
    signing: SigningReview
    waiting: int
    rivals: Sequence[BatchFile]
    """Other batches with some of the same payments that have a signature and can still be sent."""
    is_replaced: bool
    """Whether this node has received a batch for the same period that was prepared later."""


def prepare_batch(home: Home, request: PrepareBatchArguments, out: str) -> tuple[BatchFile, PrepareBatchResult]:
    """Write a period's payments to a new batch file. Return the batch and the daemon's report."""
    prepared = ask(home.path, PREPARE_BATCH, request)
    file = read_batch(b64decode(prepared["batch"]))
    with output(out) as written:
        written.write(pack(file))
    return file, prepared


def load_batch(home: Home, name: str | None, step: BatchStep | None = None) -> LoadedBatch:
    """Read the named batch file, or else this node's next batch that needs a step. Raises UsageError."""
    home.check()
    path = _next_batch(home, step) if name is None else name
    terms = joined_network(home)
    payouts = current_payouts(terms)
    if terms is None or payouts is None:
        raise UsageError(
            f"the network of {home.path} has no payouts: `lucid-node payout setup --help` shows how its author sets "
            "them up"
        )
    try:
        file = read_batch(read_input(path, BATCH_BYTES_MAX, "batch of payments"))
    except MalformedError as error:
        raise UsageError(
            f"{path} is not a batch of payments, or was changed in transit ({error}): "
            "ask for it to be sent again unchanged, for example in a ZIP archive"
        ) from error
    if file.network != terms.network:
        raise UsageError(f"{path} belongs to a different network than this node")
    return LoadedBatch(file, payouts)


def _next_batch(home: Home, step: BatchStep | None) -> str:
    if (waiting := next_batch(home.inbox, step, wall_ms())) is None:
        raise UsageError(
            "no batch is waiting on this node: `lucid-node status` shows whether one must be prepared; if one exists, "
            "name its FILE, or ask the person who prepared it to run `lucid-node payout distribute FILE`"
        )
    return str(waiting.path)


def join_batches(home: Home, names: Sequence[str | None]) -> BatchFile:
    """Read copies of one batch, and merge their signatures. Raises UsageError."""
    copies = [load_batch(home, name, BatchStep.SEND).file for name in names]
    rule = SigningRule()
    if len({approval.signer for copy in copies for approval in copy.approvals}) > SIGNERS:  # more than a file holds
        rule = SigningRule(elected=parse_accounts(ask(home.path, PAYOUT_DUTIES)["signers"]))
    try:
        return merge_batches(copies, rule.accepts)
    except MalformedError as error:
        raise UsageError(str(error)) from error


def review_batch(home: Home, batch: LoadedBatch) -> ReviewedBatch:
    """Have the daemon recalculate a batch. Raises CommandError if it must not be signed."""
    file = batch.file
    with memory_file(pack(file)) as fd:  # review the bytes that will be signed, because the file could change
        review = ask(home.path, REVIEW_BATCH, fd=fd)
    check_payable(file.batch)
    orders = transactions(file.network, batch.payouts, file.batch)
    try:
        for approval in file.approvals:
            check_approval(orders, approval)
    except MalformedError as error:
        raise CheckFailedError(f"{error}: ask for the batch to be sent again unchanged") from error
    signing = review_signing(home, [order.raw for order in orders], file.approvals, parse_accounts(review["signers"]))
    received = (waiting.file.batch for waiting in list_batches(home.inbox))
    is_replaced = any(other.month == file.batch.month and other.made > file.batch.made for other in received)
    return ReviewedBatch(file, orders, signing, len(review["waiting"]), find_rivals(home, file), is_replaced)


def find_rivals(home: Home, file: BatchFile) -> list[BatchFile]:
    """Return the other live batches with some of these payments that this node has signed or received signed."""
    accounts = {payment.account for payment in file.batch.payments if is_ready(payment)}
    known = (*RECEIVED_BATCH.read_all(home.inbox), *SIGNED_BATCH.read_all(home.signed_batches))
    rivals = {
        other.batch: other
        for _, other in known
        if other.approvals and other.batch != file.batch and other.batch.expires > wall_ms()
        if other.batch.month == file.batch.month and other.batch.routers == file.batch.routers
        if any(is_ready(payment) and payment.account in accounts for payment in other.batch.payments)
    }
    return [*rivals.values()]


def add_approval(home: Home, batch: ReviewedBatch, approval: Approval) -> BatchFile:
    """Return the batch with one more approval, and without those that do not count. This node remembers it."""
    whole = merge_batches([batch.file, replace(batch.file, approvals=(approval,))], batch.signing.rule.accepts)
    _remember_signed(home.signed_batches, whole)
    return whole


def _remember_signed(folder: Path, file: BatchFile) -> None:
    with explain_os_errors(f"cannot write to {folder}"):
        for path, earlier in SIGNED_BATCH.read_all(folder):
            if earlier.batch.expires <= wall_ms():
                path.unlink(missing_ok=True)
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        durable.replace(folder / f"{batch_id(file)[:16]}.batch", pack(file))


def save_batch(name: str, file: BatchFile, rule: SigningRule) -> None:
    """Replace a batch file. Signatures that another signer has added to it in the meantime are kept."""
    with suppress(MalformedError, CommandError):
        file = merge_batches([file, read_batch(read_input(name, BATCH_BYTES_MAX, "batch of payments"))], rule.accepts)
    durable.replace(Path(name), pack(file), 0o600)
