"""The vault's passphrase, encrypted for a key in the desktop's keyring, so that the node starts at login.

    keyring entry = an X25519 private key, in hex
    vault.keyring = its public key, and crypto_box_seal(passphrase, public key)

Neither half reveals anything alone, so a sandbox that hides the data directory keeps the passphrase even from a program
that reaches the keyring. Changing and forgetting the passphrase need only the file, and work while the keyring is
locked. Without the file, the keyring is never contacted and its libraries are not loaded.
"""

from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Annotated, ClassVar, Final

from nacl.exceptions import CryptoError
from nacl.public import PrivateKey, PublicKey, SealedBox

from consensus.records import Most, Size, pack, unpack
from node.exits import UnavailableError, explain_os_errors
from node.files.state_file import OnDamage, StateFile
from node.home.data_directory import Home
from pipeline import durable


@dataclass(frozen=True, slots=True)
class KeyringSealed:
    """The file beside the vault that holds the remembered passphrase."""

    VERSION: ClassVar = 1
    public: Annotated[bytes, Size(32)]
    sealed: Annotated[bytes, Most(1 << 17)]


KEYRING_PASSPHRASE: Final = StateFile(
    "vault.keyring", partial(unpack, KeyringSealed), OnDamage.IGNORE, "the keys do not unlock by themselves at login"
)


def is_remembered(home: Home) -> bool:
    """Return whether the owner has let the keyring unlock the vault. This does not contact the keyring."""
    return KEYRING_PASSPHRASE.read(home.keyring) is not None


def remember_passphrase(home: Home, phrase: bytes) -> None:
    """Let the keyring unlock the vault, with a new key. Blocks. Raises UnavailableError."""
    from node.wallet.secret_service import store_secret

    key = PrivateKey.generate()
    store_secret(home.path, bytes(key).hex().encode())  # a keyring without a password is a text file
    write_sealed(home, bytes(key.public_key), phrase)


def write_sealed(home: Home, public: bytes, phrase: bytes) -> None:
    """Store the passphrase, encrypted for the keyring's key. Raises UnavailableError."""
    sealed = KeyringSealed(public, SealedBox(PublicKey(public)).encrypt(phrase))
    with explain_os_errors(f"{home.keyring} cannot be written"):
        durable.replace(home.keyring, pack(sealed), 0o600)


def recall_passphrase(home: Home) -> bytes | None:
    """Return the remembered passphrase, or None unless an unlocked keyring has its key. Blocks."""
    if (stored := KEYRING_PASSPHRASE.read(home.keyring)) is None:
        return None
    from node.wallet.secret_service import load_secrets

    with suppress(UnavailableError):
        for secret in load_secrets(home.path):
            with suppress(CryptoError, ValueError):
                return SealedBox(PrivateKey(bytes.fromhex(secret.decode()))).decrypt(stored.sealed)
    return None


def update_passphrase(home: Home, phrase: bytes) -> None:
    """Replace the remembered passphrase, if there is one. If that fails, forget it: the next login then asks."""
    if (stored := KEYRING_PASSPHRASE.read(home.keyring)) is not None:
        try:
            write_sealed(home, stored.public, phrase)
        except (UnavailableError, CryptoError):
            with suppress(UnavailableError):  # the old passphrase no longer opens the vault
                forget_passphrase(home)


def forget_passphrase(home: Home) -> None:
    """Stop unlocking the vault with the keyring. Blocks. Raises UnavailableError."""
    with explain_os_errors(f"{home.keyring} cannot be removed"):
        if not home.keyring.exists():
            return
        durable.remove(home.keyring)
    from node.wallet.secret_service import delete_secrets

    with suppress(UnavailableError):  # the key that stays in a locked keyring has nothing left to decrypt
        delete_secrets(home.path)
