"""Session handover: the recipient gets that session's secret, and no one gets anything more."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from nacl.bindings import crypto_aead_xchacha20poly1305_ietf_decrypt
from nacl.public import SealedBox
from nacl.pwhash import argon2id
from nacl.signing import SigningKey

from consensus.encoding import encode
from consensus.signing import KeyPair
from node.exits import CheckFailedError, UsageError
from node.wallet.handover import open_with_identity, open_with_passphrase, to_identity, to_passphrase
from node.wallet.pairing import Cost
from node.wallet.vault import Secrets
from pipeline.proofs.handover_record import Handover, Recipient, read_handover
from pipeline.sealing.seal import SessionKeys
from tests.pipeline.sessions import terms
from tests.vectors.make_session import golden_terms
from tests.vectors.stored import vector

CHEAP = Cost(1, 8192)
SESSION, OTHER = terms("one").opening.session, terms("two").opening.session
SECRET = bytes(range(32))
AUDITOR, STRANGER = KeyPair.from_seed(b"r" * 32), KeyPair.from_seed(b"s" * 32)


def handover_to(*recipients: KeyPair) -> Handover:
    return Handover(SESSION, tuple(to_identity(SECRET, recipient.public) for recipient in recipients))


@given(st.binary(max_size=40), st.binary(max_size=40))
def test_only_the_right_passphrase_and_session_open_a_handover(phrase: bytes, other: bytes) -> None:
    handover = Handover(SESSION, (to_passphrase(SESSION, SECRET, phrase, CHEAP),))
    assert open_with_passphrase(handover, phrase) == SECRET
    if other != phrase:
        with pytest.raises(CheckFailedError, match="the passphrase is wrong"):
            open_with_passphrase(handover, other)
    with pytest.raises(CheckFailedError):
        open_with_passphrase(replace(handover, session=OTHER), phrase)


def test_named_recipient_opens_it_and_others_see_who_it_is_for() -> None:
    handover = handover_to(AUDITOR, KeyPair.from_seed(b"t" * 32))
    assert open_with_identity(handover, AUDITOR) == SECRET
    with pytest.raises(CheckFailedError, match=AUDITOR.public.hex()):
        open_with_identity(handover, STRANGER)


@pytest.mark.parametrize("key", [bytes(32), b"\1" + bytes(31), b"\xff" * 32])
def test_invalid_public_key_is_rejected(key: bytes) -> None:
    """Anyone could decrypt data sealed to a key of small order."""
    with pytest.raises(UsageError, match="is not a valid public key"):
        to_identity(SECRET, key)


@given(
    st.builds(
        Recipient,
        st.sampled_from([b"", AUDITOR.public]),
        st.integers(0, 1),
        st.integers(0, 9000),
        st.binary(max_size=16),
        st.binary(max_size=99),
    )
)
def test_forged_recipient_entries_fail_cleanly(recipient: Recipient) -> None:
    handover = Handover(SESSION, (recipient,))
    with pytest.raises(CheckFailedError):
        open_with_passphrase(handover, b"x")
    with pytest.raises(CheckFailedError):
        open_with_identity(handover, AUDITOR)


def test_session_secret_opens_no_other_session_of_the_same_owner() -> None:
    """An auditor gets one of many secrets derived from the master key, none of which can be derived from another."""
    secrets = Secrets.generate()
    one, two = secrets.session_secret(0, SESSION), secrets.session_secret(0, OTHER)
    network = terms("one").opening.network
    right = {SessionKeys(network, SESSION, one).chunk(stream, 0).key for stream in terms("one").opening.streams}
    assert one != two
    assert one not in {secrets.masters[0], secrets.identity_seed, secrets.account_key}
    for stream in terms("two").opening.streams:
        assert (
            SessionKeys(network, OTHER, one).chunk(stream, 0).committed
            != SessionKeys(network, OTHER, two).chunk(stream, 0).committed
        )
        assert SessionKeys(network, OTHER, one).chunk(stream, 0).key not in right


def test_version_1_handover_still_opens() -> None:
    stored, of = vector("handover_v1"), golden_terms()
    handover = read_handover(bytes.fromhex(stored["handover"]), of.opening)
    assert open_with_passphrase(handover, stored["passphrase"].encode()).hex() == stored["secret"]
    assert (
        open_with_identity(handover, KeyPair.from_seed(bytes.fromhex(stored["recipient_seed"]))).hex()
        == stored["secret"]
    )
    # Decrypt it independently with PyNaCl's own interfaces.
    phrase, key = handover.recipients
    recipient = SigningKey(bytes.fromhex(stored["recipient_seed"]))
    box = SealedBox(recipient.to_curve25519_private_key())
    assert box.decrypt(key.sealed).hex() == stored["secret"]
    derived = argon2id.kdf(32, stored["passphrase"].encode(), phrase.salt, phrase.passes, phrase.memory)
    beside = encode(["lucid/handover/v1", handover.session, phrase.passes, phrase.memory, phrase.salt])
    opened = crypto_aead_xchacha20poly1305_ietf_decrypt(phrase.sealed[24:], beside, phrase.sealed[:24], derived)
    assert opened.hex() == stored["secret"]
