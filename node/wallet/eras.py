"""A node's keys for each era, derived from a one-way seed chain: an export restores them, but a thief gets no past
keys.

    seed of era e ── blake3 ──→ seed of era e + 1 ──→ …
    seed of era e, network ── blake3 ──→ era key, VRF key

    HOME/eras/seed     nonce 24 ‖ XChaCha20-Poly1305(key derived from the identity, EraSecrets)
    HOME/eras/moved    empty; exists from a change of network until the daemon has started in the new one
    HOME/eras/‹era›    random keys of an earlier release, encrypted likewise; read until they are no longer used

The seed is advanced when the chain shows that the earlier keys are no longer used. While nothing is finalised, voters
continue with the keys that they had. An export holds the seed at the time of the export, and so restores the keys of
all later eras, including the one by which other nodes know this node as a voter.

In the first era the identity key itself signs, because the genesis contains no other key. See
docs/internals/protocol.md §3.
"""

import os
from collections.abc import Callable, Collection, Iterator
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from typing import BinaryIO, Final

from blake3 import blake3
from nacl.bindings import crypto_aead_xchacha20poly1305_ietf_decrypt, crypto_aead_xchacha20poly1305_ietf_encrypt
from nacl.exceptions import CryptoError

from consensus.encoding import MalformedError
from consensus.ids import NO_NETWORK, Network
from consensus.records import pack, unpack
from consensus.signing import EraKeys, KeyPair, domain
from node.exits import UnavailableError
from node.files.state_file import OnDamage, PermanentFile, StateFile
from node.wallet.vault import DrawnKeys, EraSecrets
from pipeline import durable
from pipeline.sealing.seal import expand, extract
from pipeline.stores import FULL

ERAS_KEPT: Final = 3
"""The minimum number of eras whose keys are kept: the previous, the current and the next."""

_NONCE: Final = 24
_MOVED: Final = "moved"


def _check_length(data: bytes) -> bytes:
    """Check what can be checked without the key: there is room for a nonce, a seed and an authentication tag."""
    if len(data) < _NONCE + 32 + 16:
        raise ValueError("the file is truncated")
    return data


VOTING_KEYS: Final = StateFile(
    "eras/seed",
    _check_length,
    OnDamage.REFUSE,
    "this node cannot use its voting keys",
    "unless the vault is that of another identity, run `rm {file}`, and the node will register again",
)
PERMANENT_VOTING_KEYS: Final = PermanentFile("eras/seed", "this node gets new voting keys, which no key export holds")


class EraKeyFiles:
    """The keys with which one node signs blocks and votes, a separate set for each era. `era` is the current era."""

    def __init__(self, folder: Path, identity: KeyPair, network: Network, era: int = 0) -> None:
        self._folder = folder
        self._identity = identity
        self._network = network
        self._file = folder / "seed"
        self._newest = era + 1
        """The last era for which this node may have registered, on this machine or another."""
        self._keys = {identity.public: EraKeys(identity, identity.secret[:32])}
        self._era_of: dict[bytes, int] = {}
        self._lost: set[bytes] = set()
        """Public keys that `keys_of` could not derive, cached so that the search is not repeated."""
        drawn = tuple(DrawnKeys(int(file.name), self._open(file, "era keys", network)) for file in self._drawn_files())
        self.is_new = not self._file.exists()
        """Whether the seed was generated just now, so that no export holds it."""
        self._is_saved = not self.is_new
        self.secrets = EraSecrets(era, os.urandom(32), drawn, bool(drawn)) if self.is_new else self._load()
        for era_key in self.secrets.drawn:
            self._remember(era_key.era, EraKeys(KeyPair.from_seed(era_key.seeds[:32]), era_key.seeds[32:]))
        self._save()

    @property
    def has_signed(self) -> bool:
        """Whether this node has signed on a chain, here or before it was restored."""
        return self.secrets.has_signed

    def keys_of(self, public: bytes) -> EraKeys | None:
        """Return the secret keys for one of our era keys, or None if it was erased or is not ours.

        An unknown key costs one derivation for each era since that of the seed.
        """
        if public in self._keys or public in self._lost:
            return self._keys.get(public)
        for era, seed in _seeds(self.secrets, self._newest):
            made = self._derive(seed)
            if made.signing.public == public:
                return self._remember(era, made)
        self._lost.add(public)
        return None

    def new_keys(self, era: int) -> EraKeys:
        """Return the keys of an era; they are the same on every call. Raises UnavailableError."""
        if era > self._newest:
            self._newest = era
            self._lost.clear()
        self._save()
        drawn = next((public for public, of in self._era_of.items() if of == era), None)
        if drawn is not None:
            return self._keys[drawn]
        *_, (_, seed) = _seeds(self.secrets, era)
        return self._remember(era, self._derive(seed))

    def retire(self, named: Collection[bytes]) -> None:
        """Erase the keys and seeds of the eras before those of the `named` keys, which the chain still refers to."""
        eras = [self._era_of[public] for public in named if self.keys_of(public) and public in self._era_of]
        if not eras and self.secrets.has_signed:
            return  # the node has not synced the chain on which it signed, and may need all keys
        if eras and not self.secrets.has_signed:
            self.secrets = replace(self.secrets, has_signed=True)
            self._is_saved = False
        oldest = min([*eras, self._newest - ERAS_KEPT + 1])
        if oldest > self.secrets.era:
            *_, (_, seed) = _seeds(self.secrets, oldest)
            drawn = tuple(era_key for era_key in self.secrets.drawn if era_key.era >= oldest)
            self.secrets = replace(self.secrets, era=oldest, seed=seed, drawn=drawn)
            self._is_saved = False
            for public in [public for public, era in self._era_of.items() if era < oldest]:
                del self._keys[public], self._era_of[public]
        self._save()
        for old in [file for file in self._drawn_files() if int(file.name) < oldest]:
            _erase(old)

    def is_restorable_from(self, exported: EraSecrets | None) -> bool:
        """Return whether this node's voting keys can be derived from the seed in a key export."""
        if exported is None or exported.era > self.secrets.era or not {*self.secrets.drawn} <= {*exported.drawn}:
            return False
        *_, last = _seeds(exported, self.secrets.era)
        return last == (self.secrets.era, self.secrets.seed)

    def _derive(self, seed: bytes) -> EraKeys:
        both = blake3(self._network + seed, derive_key_context="lucid/era keys/v1").digest(64)
        return EraKeys(KeyPair.from_seed(both[:32]), both[32:])

    def _save(self) -> None:
        """Write the seed of the voting keys if it is unsaved. On a full disk it is kept in memory only."""
        if self._is_saved:
            return
        try:
            write(self._folder, self._identity, self.secrets)
        except OSError as error:
            if error.errno not in FULL:
                raise UnavailableError(f"{self._file} cannot be written: {error.strerror}") from error
        else:
            self._is_saved = True

    def _load(self) -> EraSecrets:
        try:
            return unpack(EraSecrets, self._open(self._file, "era secrets", NO_NETWORK))
        except MalformedError as error:
            raise UnavailableError(
                f"{self._file} was written by a newer lucid-node ({error}): update this program"
            ) from error

    def _open(self, file: Path, name: str, network: Network) -> bytes:
        label, key = _file_key(name, self._identity, network)

        def decrypt(data: bytes) -> bytes:
            try:
                return crypto_aead_xchacha20poly1305_ietf_decrypt(data[_NONCE:], label, data[:_NONCE], key)
            except CryptoError as error:
                raise ValueError("the file is damaged, or belongs to another identity") from error

        if (content := replace(VOTING_KEYS, parse=decrypt).read(file)) is None:
            raise UnavailableError(f"{file} was removed while it was being read: try again")
        return content

    def _drawn_files(self) -> list[Path]:
        """Return the files with random keys of an earlier release, oldest era first."""
        if not self._folder.is_dir():
            return []
        return sorted(
            (file for file in self._folder.iterdir() if file.name.isdecimal()), key=lambda file: int(file.name)
        )

    def _remember(self, era: int, keys: EraKeys) -> EraKeys:
        self._keys[keys.signing.public] = keys
        self._era_of[keys.signing.public] = era
        return keys


def _seeds(secrets: EraSecrets, last: int) -> Iterator[tuple[int, bytes]]:
    """Yield each era and its seed, from the first known era up to `last`; only the first if `last` is earlier."""
    era = secrets.era
    seed = secrets.seed
    yield era, seed
    while era < last:
        era = era + 1
        seed = blake3(seed, derive_key_context="lucid/next era seed/v1").digest()
        yield era, seed


def write(folder: Path, identity: KeyPair, secrets: EraSecrets) -> None:
    """Store the seed of the node's voting keys in a directory, encrypted under its identity. Raises OSError."""
    label, key = _file_key("era secrets", identity, NO_NETWORK)
    nonce = os.urandom(_NONCE)
    sealed = crypto_aead_xchacha20poly1305_ietf_encrypt(pack(secrets), label, nonce, key)
    folder.mkdir(mode=0o700, exist_ok=True)
    file = folder / "seed"
    with file.open("r+b") if file.exists() else nullcontext() as old:
        durable.replace(file, nonce + sealed)
        if old is not None:
            _overwrite(old)


def reset_for_new_network(folder: Path, identity: KeyPair) -> None:
    """Mark the voting keys as never used, because this node is founding a new network. Raises UnavailableError."""
    eras = EraKeyFiles(folder, identity, NO_NETWORK)
    try:
        if eras.has_signed:
            mark_moved(folder)  # the node may yet join the network in which it has signed
        write(folder, identity, replace(eras.secrets, has_signed=False))
    except OSError as error:
        raise UnavailableError(f"{folder} cannot be written: {error.strerror}") from error


def mark_moved(folder: Path) -> None:
    """Note that `has_signed` describes another network. This needs no keys. Raises OSError."""
    if folder.is_dir():
        durable.replace(folder / _MOVED, b"")
        for file in folder.iterdir():
            if file.name.isdecimal():  # it opens only in that network, and would stop the daemon in another
                _erase(file)


def settle_after_move(folder: Path, identity: KeyPair, may_have_signed: Callable[[], bool]) -> None:
    """Set `has_signed` for the current network, if `mark_moved` was called. Raises UnavailableError, OSError."""
    if (folder / _MOVED).exists():
        eras = EraKeyFiles(folder, identity, NO_NETWORK)
        write(folder, identity, replace(eras.secrets, has_signed=may_have_signed()))
        (folder / _MOVED).unlink()
        durable.sync(folder)


def _file_key(name: str, identity: KeyPair, network: Network) -> tuple[bytes, bytes]:
    label = domain(name, network)
    return label, expand(extract(network, identity.secret[:32]), label, 32)


def _erase(file: Path) -> None:
    """Overwrite a file and remove it. Any copy that a flash disk retains is still encrypted."""
    with file.open("r+b") as out:
        _overwrite(out)
    file.unlink()


def _overwrite(out: BinaryIO) -> None:
    out.write(os.urandom(os.fstat(out.fileno()).st_size))
    out.flush()
    os.fsync(out.fileno())
