"""The key vault: a node's secrets in one passphrase-protected file.

    vault  = CBOR {kdf, ops, memory, salt, nonce, sealed}
    key    = argon2id(passphrase, salt, ops, memory)
    sealed = XChaCha20-Poly1305(key, nonce, Secrets, ad = all the rest)

Every secret that a node must never lose is derived from the vault: its identity, its account and, through the master
keys, the secret of every session that it has recorded. An exported vault and the sealed chunks are therefore enough to
play the recordings.
"""

import os
from dataclasses import dataclass, field
from typing import Annotated, ClassVar, Final

from cryptography.hazmat.primitives.asymmetric.ec import SECP256K1, derive_private_key
from nacl.bindings import (
    crypto_aead_xchacha20poly1305_ietf_decrypt,
    crypto_aead_xchacha20poly1305_ietf_encrypt,
    crypto_pwhash_alg,
    crypto_pwhash_ALG_ARGON2ID13,
)
from nacl.exceptions import CryptoError
from nacl.exceptions import RuntimeError as NoMemory

from consensus.encoding import MalformedError, decode, encode
from consensus.ids import Address, SessionId, keccak256
from consensus.records import Between, Most, Size, from_value, pack, unpack
from consensus.signing import KeyPair
from node.exits import ErrorId, UnavailableError, UsageError
from pipeline.sealing.seal import expand, extract

OPS: Final = 3
MEMORY_BYTES: Final = 128 << 20
PLAINTEXT: Final = "none"
ARGON2ID: Final = "argon2id"


@dataclass(frozen=True, slots=True)
class DrawnKeys:
    """One era's voting keys as earlier releases generated them: random, and not derivable from a seed."""

    VERSION: ClassVar = 1
    era: int
    seeds: Annotated[bytes, Size(64)] = field(repr=False)
    """The seeds: era key 32 ‖ VRF key 32."""


@dataclass(frozen=True, slots=True)
class EraSecrets:
    """The secrets from which a node's voting keys for each era are derived (node/wallet/eras)."""

    VERSION: ClassVar = 1
    era: int
    """The first era whose keys can be derived from the seed."""
    seed: Annotated[bytes, Size(32)] = field(repr=False)
    drawn: Annotated[tuple[DrawnKeys, ...], Most(16)]
    has_signed: bool
    """Whether any of its keys, or the identity, may have signed on its network's chain."""


@dataclass(frozen=True, slots=True)
class Secrets:
    """The contents of a vault or a key export."""

    VERSION: ClassVar = 3
    identity_seed: Annotated[bytes, Size(32)] = field(repr=False)
    account_key: Annotated[bytes, Size(32)] = field(repr=False)
    masters: Annotated[tuple[Annotated[bytes, Size(32)], ...], Most(1000)] = field(repr=False)
    """Master keys by generation; sessions keep the generation they were recorded under."""
    former: Annotated[tuple[Annotated[bytes, Size(32)], ...], Most(1000)] = field(default=(), repr=False)
    """The keys of former accounts, oldest first. They still close the sessions that they opened on the chain."""
    eras: EraSecrets | None = field(default=None, repr=False)
    """The voting keys' seed, in an export only. A node stores it beside the vault: it changes while that is locked."""

    @classmethod
    def generate(cls) -> "Secrets":
        """Generate new secrets from the operating system's random source."""
        return cls(os.urandom(32), os.urandom(32), (os.urandom(32),))

    @property
    def identity(self) -> KeyPair:
        """The node's Ed25519 key pair."""
        return KeyPair.from_seed(self.identity_seed)

    @property
    def address(self) -> Address:
        """The account's address: the last 20 bytes of keccak256(x ‖ y) of its secp256k1 key."""
        return account_address(self.account_key)

    @property
    def accounts(self) -> dict[Address, bytes]:
        """The keys of all accounts by address, starting with the current one."""
        return {account_address(key): key for key in (self.account_key, *reversed(self.former))}

    @property
    def kyc_secret(self) -> bytes:
        """The secret in the hashes of KYC references. It is from the first master key, which every rotation keeps."""
        return expand(extract(b"", self.masters[0]), b"lucid/kyc/v1", 32)

    def session_secret(self, generation: int, session: SessionId) -> bytes:
        """Derive a session's 32-byte secret. Raises UnavailableError if that master key generation is missing."""
        if generation >= len(self.masters):
            raise UnavailableError(
                f"the vault has no master key of generation {generation}: "
                "add it from a newer key export with `lucid-node keys import --update FILE`"
            )
        return expand(extract(session, self.masters[generation]), b"lucid/session/v1", 32)


def account_address(key: bytes) -> Address:
    """Return the address of an account key."""
    numbers = derive_private_key(int.from_bytes(key, "big"), SECP256K1()).public_key().public_numbers()
    return Address(keccak256(numbers.x.to_bytes(32, "big") + numbers.y.to_bytes(32, "big"))[12:])


@dataclass(frozen=True, slots=True)
class _Unrotated:
    """Version 1 of Secrets, used until an account is rotated so that earlier releases can open the vault."""

    VERSION: ClassVar = 1
    identity_seed: Annotated[bytes, Size(32)] = field(repr=False)
    account_key: Annotated[bytes, Size(32)] = field(repr=False)
    masters: Annotated[tuple[Annotated[bytes, Size(32)], ...], Most(1000)] = field(repr=False)


@dataclass(frozen=True, slots=True)
class _Rotated:
    """Version 2 of Secrets, used once an account has been rotated."""

    VERSION: ClassVar = 2
    identity_seed: Annotated[bytes, Size(32)] = field(repr=False)
    account_key: Annotated[bytes, Size(32)] = field(repr=False)
    masters: Annotated[tuple[Annotated[bytes, Size(32)], ...], Most(1000)] = field(repr=False)
    former: Annotated[tuple[Annotated[bytes, Size(32)], ...], Most(1000)] = field(repr=False)


def encode_secrets(secrets: Secrets) -> bytes:
    """Encode secrets in the oldest version that can hold them."""
    if secrets.eras:
        return pack(secrets)
    if secrets.former:
        return pack(_Rotated(secrets.identity_seed, secrets.account_key, secrets.masters, secrets.former))
    return pack(_Unrotated(secrets.identity_seed, secrets.account_key, secrets.masters))


def _read(plain: bytes) -> Secrets:
    value = decode(plain)
    version = value.get("v") if isinstance(value, dict) else None
    if version == 1:
        first = from_value(_Unrotated, value)
        return Secrets(first.identity_seed, first.account_key, first.masters)
    if version == 2:
        second = from_value(_Rotated, value)
        return Secrets(second.identity_seed, second.account_key, second.masters, second.former)
    return from_value(Secrets, value)


@dataclass(frozen=True, slots=True)
class _Vault:
    """The vault file."""

    VERSION: ClassVar = 1
    kdf: Annotated[str, Most(16)]
    ops: Annotated[int, Between(0, 64)]
    memory: Annotated[int, Between(0, 4 << 30)]
    salt: Annotated[bytes, Most(16)]
    nonce: Annotated[bytes, Most(24)]
    sealed: Annotated[bytes, Most(65536)]

    def associated(self) -> bytes:
        return encode(["lucid/vault/v1", self.kdf, self.ops, self.memory, self.salt, self.nonce])


def _key(vault: _Vault, passphrase: bytes) -> bytes:
    try:
        return bytes(
            crypto_pwhash_alg(32, passphrase, vault.salt, vault.ops, vault.memory, crypto_pwhash_ALG_ARGON2ID13)
        )
    except NoMemory as error:
        raise UnavailableError(
            f"unlocking the key vault briefly needs {vault.memory >> 20} MB of memory, and less is available: "
            "close other programs"
        ) from error


class WrongPassphraseError(UnavailableError):
    """The passphrase does not unlock the vault."""


def seal_vault(secrets: Secrets, passphrase: bytes | None) -> bytes:
    """Return the vault file for these secrets, unencrypted if there is no passphrase. Costs 128 MiB and about 0.3 s."""
    plain = encode_secrets(secrets)
    if passphrase is None:
        return pack(_Vault(PLAINTEXT, 0, 0, b"", b"", plain))
    vault = _Vault(ARGON2ID, OPS, MEMORY_BYTES, os.urandom(16), os.urandom(24), b"")
    sealed = crypto_aead_xchacha20poly1305_ietf_encrypt(plain, vault.associated(), vault.nonce, _key(vault, passphrase))
    return pack(_Vault(vault.kdf, vault.ops, vault.memory, vault.salt, vault.nonce, sealed))


def needs_passphrase(data: bytes) -> bool:
    """Return whether a vault is encrypted. Raises UsageError if the data is not a vault."""
    return _parse(data).kdf != PLAINTEXT


def memory_of(data: bytes) -> int:
    """Return the bytes of memory needed to unlock a vault. Raises UsageError if the data is not a vault."""
    return _parse(data).memory


def is_vault(data: bytes) -> bool:
    """Return whether bytes have the form of a vault or an export."""
    try:
        _parse(data)
    except UsageError:
        return False
    return True


def _parse(data: bytes) -> _Vault:
    try:
        vault = unpack(_Vault, data)
    except MalformedError as error:
        raise UsageError(
            f"this is not a key vault or key export, or it is damaged ({error}): check that it is the right file, "
            "or use an intact copy made with `lucid-node keys export --out FILE`",
            ErrorId.KEY_EXPORT_INVALID,
        ) from error
    known = {PLAINTEXT: (0, 0), ARGON2ID: (16, 24)}
    if vault.kdf not in known or known[vault.kdf] != (len(vault.salt), len(vault.nonce)):
        raise UsageError("this key vault is damaged; restore it from an export")
    if vault.kdf == ARGON2ID and not (vault.ops >= 1 and vault.memory >= 8192):
        raise UsageError("this key vault is damaged; restore it from an export")
    return vault


def open_vault(data: bytes, passphrase: bytes | None) -> Secrets:
    """Decrypt a vault file. Raises UnavailableError for a wrong or missing passphrase, UsageError if it is damaged."""
    vault = _parse(data)
    plain = vault.sealed
    if vault.kdf == ARGON2ID:
        if passphrase is None:
            raise UnavailableError("the key vault is locked: give its passphrase with --passphrase-file FILE")
        try:
            plain = crypto_aead_xchacha20poly1305_ietf_decrypt(
                vault.sealed, vault.associated(), vault.nonce, _key(vault, passphrase)
            )
        except CryptoError:
            raise WrongPassphraseError(
                "the passphrase is wrong, or the key file is damaged: try again", ErrorId.PASSPHRASE_WRONG
            ) from None
    try:
        return _read(plain)
    except MalformedError as error:
        raise UsageError(f"this key vault is damaged ({error}); restore it from an export") from error
