"""KYC attestations by the compliance key. Only a hash goes on chain; the identity documents stay with the officer."""

from collections.abc import Mapping

from consensus.ids import Address, Digest, Network
from consensus.signing import digest
from node.exits import CheckFailedError, UsageError
from node.network_spec.payout_config import Payouts
from node.payouts.batches.batch import BatchFile, KycAttestation, message_to_attest, with_attestations
from node.payouts.batches.kyc_list import KycList
from node.tron.addresses import format_address
from node.wallet.signers import TronSigner, VaultSigner


def check_not_withdrawn(file: BatchFile, kyc: KycList) -> None:
    """Raise CheckFailedError if the batch already has an attestation for an account that the list does not approve."""
    for payment in file.batch.payments:
        if payment.attestation is not None and payment.account in kyc.withheld:
            raise CheckFailedError(
                f"{format_address(payment.account)} is already attested in this batch, but "
                f"{kyc.withheld[payment.account]}: tell the signers not to sign it, and prepare the period again"
            )


def kyc_hash(network: Network, account: Address, reference: str) -> Digest:
    """Return the hash that stands for an account's identity documents on the chain."""
    return digest("kyc", network, account + reference.encode())


def attest_payments(
    file: BatchFile, payouts: Payouts, seen: Mapping[Address, str], key: TronSigner | bytes, expires_s: int
) -> BatchFile:
    """Return the batch with an attestation for each approved account. Raises UsageError if it is already signed."""
    if file.approvals:
        raise UsageError(
            "these payments are already signed, and an attestation would change what was signed: send them, "
            "then prepare the payout period again for the remaining recipients"
        )
    signer = VaultSigner(key) if isinstance(key, bytes) else key
    words = {}
    for payment in file.batch.payments:
        if payment.is_worker and payment.account in seen:
            kyc = kyc_hash(file.network, payment.account, seen[payment.account])
            message = message_to_attest(file.network, payouts, file.batch, payment, kyc, expires_s)
            words[payment.account] = KycAttestation(kyc, expires_s, signer.sign_message(message))
    return BatchFile(file.network, with_attestations(file.batch, words), ())
