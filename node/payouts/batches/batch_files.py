"""Prepares, attests and signs payment batches outside the daemon, which has no token or Ledger."""

import time
from base64 import b64decode
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from consensus.encoding import MalformedError
from consensus.ids import Address
from consensus.records import pack
from node.control.client import ask, memory_file
from node.exits import CheckFailedError, CommandError, UsageError
from node.files.input_files import read_input
from node.files.output_files import output
from node.home.data_directory import Home
from node.network_spec.membership import current_payouts, joined_network
from node.network_spec.payout_config import Payouts
from node.payouts.batches.batch import (
    BATCH_BYTES_MAX,
    Approval,
    BatchFile,
    PayrollOrder,
    check_payable,
    merge_batches,
    read_batch,
    transactions,
)
from node.payouts.batches.inbox import list_batches
from node.payouts.batches.kyc import attest_payments, check_not_withdrawn
from node.payouts.batches.kyc_list import decode_list, read_kyc_list
from node.payouts.calls import PAYOUT_DUTIES, PREPARE_BATCH, REVIEW_BATCH, PrepareBatchArguments, PrepareBatchResult
from node.payouts.multisig.treasury import check_is_signer
from node.tron.addresses import format_address
from node.wallet.signers import SignerChoice, sign_all, signer
from pipeline import durable

APPROVED_BYTES_MAX: Final = 4 << 20


@dataclass(frozen=True, slots=True)
class LoadedBatch:
    """A payment batch of this node's network, with the network's payout configuration."""

    file: BatchFile
    payouts: Payouts


@dataclass(frozen=True, slots=True)
class AttestRequest:
    """A batch to attest for `days`, the file that lists the identity checks, and the compliance key."""

    batch: LoadedBatch
    approved: str
    days: int
    key: SignerChoice


@dataclass(frozen=True, slots=True)
class AttestedBatch:
    """A batch with its new attestations, their number, and the reason for each account that the list withholds."""

    file: BatchFile
    count: int
    withheld: Mapping[Address, str]


@dataclass(frozen=True, slots=True)
class ReviewedBatch:
    """A batch that this node calculates the same, its transactions, and the number of payments awaiting KYC."""

    file: BatchFile
    orders: Sequence[PayrollOrder]
    signers: Sequence[Address]
    waiting: int


def prepare_batch(home: Home, request: PrepareBatchArguments, out: str) -> tuple[BatchFile, PrepareBatchResult]:
    """Write a period's payments to a new batch file. Return the batch and the daemon's report."""
    prepared = ask(home.path, PREPARE_BATCH, request)
    file = read_batch(b64decode(prepared["batch"]))
    with output(out) as written:
        written.write(pack(file))
    return file, prepared


def load_batch(home: Home, name: str | None) -> LoadedBatch:
    """Read the named batch file, or else the next batch that was distributed to this node. Raises UsageError."""
    home.check()
    path = _next_batch(home) if name is None else name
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


def _next_batch(home: Home) -> str:
    if not (waiting := list_batches(home.inbox)):
        raise UsageError(
            "no batch is waiting on this node: name its FILE, or ask the person who prepared it to run `lucid-node "
            "payout distribute FILE`"
        )
    return str(waiting[0].path)


def join_batches(home: Home, names: Sequence[str | None]) -> BatchFile:
    """Read copies of one batch, and merge their signatures. Raises UsageError."""
    try:
        return merge_batches([load_batch(home, name).file for name in names])
    except MalformedError as error:
        raise UsageError(str(error)) from error


def attest_batch(home: Home, request: AttestRequest, warn: Callable[[str], None]) -> AttestedBatch:
    """Sign with the compliance key that the approved recipients have passed the identity check (KYC)."""
    file, payouts = request.batch.file, request.batch.payouts
    data = read_input(request.approved, APPROVED_BYTES_MAX, "list of approved accounts")
    checks = read_kyc_list(decode_list(data, request.approved), request.approved)
    check_not_withdrawn(file, checks)
    expires_s = int(time.time()) + request.days * 86_400
    compliance = compliance_key(home, payouts, warn)
    with signer(home, request.key.spec, request.key.passphrase_file, [compliance]) as key:
        if key.address != compliance:
            raise CheckFailedError(
                f"this node does not have the compliance key {format_address(compliance)}: "
                f"its account is {format_address(key.address)}; name a token or a Ledger with --by"
            )
        file = attest_payments(file, payouts, checks.approved, key, expires_s)
    count = sum(payment.is_worker and payment.account in checks.approved for payment in file.batch.payments)
    return AttestedBatch(file, count, checks.withheld)


def compliance_key(home: Home, payouts: Payouts, warn: Callable[[str], None]) -> Address:
    """Return the key that the routers require. The treasury can replace it, which only a running node sees."""
    try:
        return Address(bytes.fromhex(ask(home.path, PAYOUT_DUTIES)["compliance"]))
    except CommandError as error:
        warn(f"Warning: assuming that the network file's compliance key was not replaced ({error}).")
        return payouts.compliance


def review_batch(home: Home, batch: LoadedBatch) -> ReviewedBatch:
    """Have the daemon recalculate a batch. Raises CommandError if it must not be signed."""
    file = batch.file
    with memory_file(pack(file)) as fd:  # review the bytes that will be signed, because the file could change
        review = ask(home.path, REVIEW_BATCH, fd=fd)
    check_payable(file.batch)
    signers = [Address(bytes.fromhex(account)) for account in review["signers"]]
    return ReviewedBatch(file, transactions(file.network, batch.payouts, file.batch), signers, len(review["waiting"]))


def sign_batch(
    home: Home, batch: ReviewedBatch, choice: SignerChoice, progress: Callable[[int], None]
) -> tuple[BatchFile, Address]:
    """Return the batch with one more signer's approval, and that signer."""
    with signer(home, choice.spec, choice.passphrase_file, batch.signers) as key:
        check_is_signer(key.address, batch.signers)
        approval = Approval(key.address, sign_all(key, [order.raw for order in batch.orders], progress))
    return merge_batches([batch.file, BatchFile(batch.file.network, batch.file.batch, (approval,))]), approval.signer


def save_batch(name: str, file: BatchFile) -> None:
    """Replace a batch file. Signatures that another signer has added to it in the meantime are kept."""
    with suppress(MalformedError, CommandError):
        file = merge_batches([file, read_batch(read_input(name, BATCH_BYTES_MAX, "batch of payments"))])
    durable.replace(Path(name), pack(file), 0o600)
