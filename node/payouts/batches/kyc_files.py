"""The compliance officer's actions outside the daemon, which has no token or Ledger."""

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, NamedTuple

from consensus.ids import Address, Digest
from consensus.time_units import DAY_S
from node.accounts.account_names import member_names
from node.control.client import ask
from node.exits import CheckFailedError, CommandError
from node.files.input_files import read_input
from node.files.output_files import output
from node.home.data_directory import Home
from node.network_spec.membership import network_of
from node.network_spec.payout_config import Payouts
from node.payouts.batches.batch import BatchFile, is_ready
from node.payouts.batches.batch_files import LoadedBatch
from node.payouts.batches.kyc import (
    approved_in,
    attest_payments,
    check_not_withdrawn,
    check_unsigned,
    conceal,
    kyc_hash,
)
from node.payouts.batches.kyc_list import clean_reference, decode_list, read_kyc_list, template
from node.payouts.calls import CONCEAL_KYC, PAYOUT_DUTIES, KycHashes
from node.tron.addresses import format_address
from node.wallet.passphrases import unlock
from node.wallet.signers import SignerChoice, signer

APPROVED_BYTES_MAX: Final = 4 << 20
_HASHES_AT_ONCE: Final = 500


@dataclass(frozen=True, slots=True)
class KycDecision:
    """What a list of identity checks means for a batch."""

    batch: LoadedBatch
    approved: Mapping[Address, str]
    """The batch's node operators who will be attested, with their references."""
    withheld: Mapping[Address, str]
    """The reason for each account that the list withholds."""


class ReferenceHashes(NamedTuple):
    """What stands for a reference on TRON."""

    current: Digest
    plain: Digest
    """The form without a secret, which releases up to 0.3.0 attested."""


def write_template(home: Home, batch: LoadedBatch, out: str, locale: str | None = None) -> list[Address]:
    """Write a list of the accounts that wait for an attestation to a new file, and return them."""
    check_unsigned(batch.file)
    waiting = [payment.account for payment in batch.file.batch.payments if not is_ready(payment)]
    with output(out) as file:
        file.write(template(waiting, member_names(home), locale))
    return waiting


def read_decision(batch: LoadedBatch, name: str) -> KycDecision:
    """Read the list of identity checks for a batch. Raises CommandError if it cannot be attested with it."""
    data = read_input(name, APPROVED_BYTES_MAX, "list of approved accounts")
    checks = read_kyc_list(decode_list(data, name), name)
    check_not_withdrawn(batch.file, checks)
    check_unsigned(batch.file)
    return KycDecision(batch, approved_in(batch.file, checks), checks.withheld)


def attest_batch(
    home: Home, decision: KycDecision, days: int, choice: SignerChoice, warn: Callable[[str], None]
) -> BatchFile:
    """Sign with the compliance key that the approved recipients have passed the identity check (KYC)."""
    file, payouts = decision.batch.file, decision.batch.payouts
    compliance = compliance_key(home, payouts, warn)
    with signer(home, choice.spec, choice.passphrase_file, [compliance]) as key:
        if key.address != compliance:
            raise CheckFailedError(
                f"this node does not have the compliance key {format_address(compliance)}: "
                f"its account is {format_address(key.address)}; name a token or a Ledger with --by"
            )
        plain = [kyc_hash(file.network, account, reference) for account, reference in decision.approved.items()]
        hashes = dict(zip(decision.approved, _concealed(home, plain, choice.passphrase_file), strict=True))
        return attest_payments(file, payouts, hashes, key, int(time.time()) + days * DAY_S)


def reference_hashes(home: Home, account: Address, reference: str, passphrase_file: str | None) -> ReferenceHashes:
    """Return the hashes that an attestation by this node's vault has for a reference."""
    network = network_of(home)
    (current,) = _concealed(home, [kyc_hash(network, account, clean_reference(reference))], passphrase_file)
    return ReferenceHashes(current, kyc_hash(network, account, reference))


def _concealed(home: Home, plain: Sequence[Digest], passphrase_file: str | None) -> list[Digest]:
    """Mix the vault's secret into hashes. A running node does it, so that a token's user needs no passphrase."""
    parts = [plain[at : at + _HASHES_AT_ONCE] for at in range(0, len(plain), _HASHES_AT_ONCE)]
    with suppress(CommandError):
        answers = [ask(home.path, CONCEAL_KYC, KycHashes(hashes=[one.hex() for one in part])) for part in parts]
        return [Digest(bytes.fromhex(one)) for answer in answers for one in answer["hashes"]]
    network, secret = network_of(home), unlock(home, passphrase_file).kyc_secret
    return [conceal(network, secret, one) for one in plain]


def compliance_key(home: Home, payouts: Payouts, warn: Callable[[str], None]) -> Address:
    """Return the key that the routers require. The treasury can replace it, which only a running node sees."""
    try:
        return Address(bytes.fromhex(ask(home.path, PAYOUT_DUTIES)["compliance"]))
    except CommandError as error:
        warn(f"Warning: assuming that the network file's compliance key was not replaced ({error}).")
        return payouts.compliance
