"""KYC attestations by the compliance key. Only a hash goes on chain; the identity documents stay with the officer."""

from collections.abc import Mapping

from consensus.ids import Address
from consensus.signing import digest
from node.exits import UsageError
from node.network_spec.payout_config import Payouts
from node.payouts.batch import BatchFile, KycAttestation, to_attest, with_attestations
from node.payouts.kyc_list import read_kyc_list
from node.secp256k1 import sign_digest


def parse_approved(text: str, name: str) -> dict[Address, str]:
    """Return the accounts that a list of KYC checks approves, each with the reference to its identity documents."""
    return read_kyc_list(text, name).approved


def attest_payments(
    file: BatchFile, payouts: Payouts, seen: Mapping[Address, str], key: bytes, expires_s: int
) -> BatchFile:
    """Return the batch with an attestation for each approved account. Raises UsageError if it is already signed."""
    if file.approvals:
        raise UsageError(
            "these payments are already signed, and an attestation would change what was signed: send them, "
            "then prepare the payout period again for the remaining recipients"
        )
    words = {}
    for payment in file.batch.payments:
        if payment.is_worker and payment.account in seen:
            kyc = digest("kyc", file.network, payment.account + seen[payment.account].encode())
            message = to_attest(file.network, payouts, file.batch, payment, kyc, expires_s)
            words[payment.account] = KycAttestation(kyc, expires_s, sign_digest(key, message))
    return BatchFile(file.network, with_attestations(file.batch, words), ())
