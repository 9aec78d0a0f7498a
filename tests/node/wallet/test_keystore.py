"""Keystore export: other wallets can decrypt the key, with the right passphrase only."""

import json
import os

import pytest
from eth_account import Account

from node.ethereum.secp256k1 import address_of
from node.wallet.keystore import keystore

pytestmark = pytest.mark.component


def test_another_library_opens_it_only_with_the_right_passphrase() -> None:
    secret = os.urandom(32)
    text = keystore(secret, address_of(secret), "a long passphrase é".encode())
    assert bytes(Account.decrypt(text.decode(), "a long passphrase é")) == secret
    assert json.loads(text)["address"] == address_of(secret).hex()
    with pytest.raises(ValueError, match="MAC"):
        Account.decrypt(text.decode(), "another passphrase")
