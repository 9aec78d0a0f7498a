"""A node's keys of each ERA: made from a seed that goes one way, so that an export brings them back and a thief gets no past ones.

    seed of ERA e ── blake3 ──→ seed of ERA e + 1 ──→ …          seed of ERA e, network ── blake3 ──→ era key, VRF key

    HOME/eras/seed     nonce 24 ‖ XChaCha20-Poly1305(key from the identity, EraSecrets)
    HOME/eras/‹era›    keys that an earlier release drew for an ERA, sealed likewise: read until they sign nothing any more

The seed is replaced by a later one when the keys before it sign nothing any more, which the chain tells: while nothing becomes
final, its voters go on with the keys that they had. An export holds the seed of its day, and so brings back the keys of all
ERAs from then on, among them that by which the other nodes know this one as a voter.

In the first ERA the identity itself signs: the genesis knows no other key. Source: docs/protocol.md §3.
"""

import os
from collections.abc import Collection, Iterator
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from typing import BinaryIO, Final

from blake3 import blake3
from nacl.bindings import crypto_aead_xchacha20poly1305_ietf_decrypt, crypto_aead_xchacha20poly1305_ietf_encrypt
from nacl.exceptions import CryptoError

from consensus.encoding import MalformedError
from consensus.ids import NO_NETWORK, Network
from consensus.machine.signatory import EraKeys
from consensus.records import pack, unpack
from consensus.signing import KeyPair, domain
from node.exits import UnavailableError, reason
from node.wallet.vault import DrawnKeys, EraSecrets
from pipeline import durable
from pipeline.sealing.seal import expand, extract
from pipeline.stores import FULL

ERAS_KEPT: Final = 3
"""Those of the ERA before, of the present one and of the next, at the least."""

_NONCE: Final = 24


class EraKeyFiles:
    """The era keys of one home on one network, of which `era` is the present ERA."""

    def __init__(self, folder: Path, identity: KeyPair, network: Network, era: int = 0) -> None:
        self._folder, self._identity, self._network = folder, identity, network
        self._file = folder / "seed"
        self._newest = era + 1
        """The last ERA for which this node may have registered, here or elsewhere."""
        self._keys = {identity.public: EraKeys(identity, identity.secret[:32])}
        self._era_of: dict[bytes, int] = {}
        self._lost: set[bytes] = set()
        """Keys that were looked for in vain."""
        drawn = tuple(DrawnKeys(int(file.name), self._open(file, "era keys", network)) for file in self._drawn_files())
        self.is_new = not self._file.exists()
        """Whether the seed was drawn just now: no export holds it."""
        self._is_saved = not self.is_new
        self.secrets = EraSecrets(era, os.urandom(32), drawn, bool(drawn)) if self.is_new else self._load()
        for one in self.secrets.drawn:
            self._know(one.era, EraKeys(KeyPair.from_seed(one.seeds[:32]), one.seeds[32:]))
        self._save()

    @property
    def has_signed(self) -> bool:
        """Whether this node has signed on a chain, here or before it was restored."""
        return self.secrets.has_signed

    def keys_of(self, public: bytes) -> EraKeys | None:
        """The keys of an era key of ours; None for one that was erased, and for another's, which costs a look at each ERA since the seed's."""
        if public in self._keys or public in self._lost:
            return self._keys.get(public)
        for era, seed in _seeds(self.secrets, self._newest):
            made = self._made(seed)
            if made.signing.public == public:
                return self._know(era, made)
        self._lost.add(public)
        return None

    def new_keys(self, era: int) -> EraKeys:
        """The keys of an ERA, the same whenever it is asked for. Raises Unavailable."""
        if era > self._newest:
            self._newest = era
            self._lost.clear()
        self._save()
        drawn = next((public for public, of in self._era_of.items() if of == era), None)
        if drawn is not None:
            return self._keys[drawn]
        *_, (_, seed) = _seeds(self.secrets, era)
        return self._know(era, self._made(seed))

    def retire(self, named: Collection[bytes]) -> None:
        """Erase the keys of ERAs before those of the keys that are named still, and what they can be made from."""
        eras = [self._era_of[public] for public in named if self.keys_of(public) and public in self._era_of]
        if not eras and self.secrets.has_signed:
            return  # of the chain on which it signed this node has not heard yet, and may need all of them
        if eras and not self.secrets.has_signed:
            self.secrets, self._is_saved = replace(self.secrets, has_signed=True), False
        oldest = min([*eras, self._newest - ERAS_KEPT + 1])
        if oldest > self.secrets.era:
            *_, (_, seed) = _seeds(self.secrets, oldest)
            drawn = tuple(one for one in self.secrets.drawn if one.era >= oldest)
            self.secrets, self._is_saved = replace(self.secrets, era=oldest, seed=seed, drawn=drawn), False
            for public in [public for public, era in self._era_of.items() if era < oldest]:
                del self._keys[public], self._era_of[public]
        self._save()
        for old in [file for file in self._drawn_files() if int(file.name) < oldest]:
            _erase(old)

    def brings_back(self, exported: EraSecrets | None) -> bool:
        """Whether these keys can be made from what an export holds."""
        if exported is None or exported.era > self.secrets.era or not {*self.secrets.drawn} <= {*exported.drawn}:
            return False
        *_, last = _seeds(exported, self.secrets.era)
        return last == (self.secrets.era, self.secrets.seed)

    def _made(self, seed: bytes) -> EraKeys:
        both = blake3(self._network + seed, derive_key_context="lucid/era keys/v1").digest(64)
        return EraKeys(KeyPair.from_seed(both[:32]), both[32:])

    def _save(self) -> None:
        """Have on the disk what is known, if it is not; on a full one it lasts as long as this process."""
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
        label, key = _sealing(name, self._identity, network)
        try:
            data = file.read_bytes()
        except OSError as error:
            raise UnavailableError(f"{file} cannot be read: {reason(error)}") from error
        try:
            return crypto_aead_xchacha20poly1305_ietf_decrypt(data[_NONCE:], label, data[:_NONCE], key)
        except (CryptoError, ValueError) as error:
            raise UnavailableError(
                f"{file} is damaged, or of another identity: remove it, and the node registers anew"
            ) from error

    def _drawn_files(self) -> list[Path]:
        """The files of keys that were drawn, the oldest ERA first."""
        if not self._folder.is_dir():
            return []
        return sorted(
            (file for file in self._folder.iterdir() if file.name.isdecimal()), key=lambda file: int(file.name)
        )

    def _know(self, era: int, keys: EraKeys) -> EraKeys:
        self._keys[keys.signing.public], self._era_of[keys.signing.public] = keys, era
        return keys


def _seeds(secrets: EraSecrets, last: int) -> Iterator[tuple[int, bytes]]:
    """The seed of each ERA from the first that is known to a last one; of that one alone where it is earlier."""
    era, seed = secrets.era, secrets.seed
    yield era, seed
    while era < last:
        era, seed = era + 1, blake3(seed, derive_key_context="lucid/next era seed/v1").digest()
        yield era, seed


def write(folder: Path, identity: KeyPair, secrets: EraSecrets) -> None:
    """Keep era secrets in a home's folder, sealed under its identity; raises OSError."""
    label, key = _sealing("era secrets", identity, NO_NETWORK)
    nonce = os.urandom(_NONCE)
    sealed = crypto_aead_xchacha20poly1305_ietf_encrypt(pack(secrets), label, nonce, key)
    folder.mkdir(mode=0o700, exist_ok=True)
    file = folder / "seed"
    with file.open("r+b") if file.exists() else nullcontext() as old:
        durable.replace(file, nonce + sealed)
        if old is not None:
            _overwrite(old)


def founded(folder: Path, identity: KeyPair) -> None:
    """A network begins now, at this home: restored or not, its keys have signed nothing there. Raises Unavailable."""
    eras = EraKeyFiles(folder, identity, NO_NETWORK)
    try:
        write(folder, identity, replace(eras.secrets, has_signed=False))
    except OSError as error:
        raise UnavailableError(f"{folder} cannot be written: {error.strerror}") from error


def _sealing(name: str, identity: KeyPair, network: Network) -> tuple[bytes, bytes]:
    label = domain(name, network)
    return label, expand(extract(network, identity.secret[:32]), label, 32)


def _erase(file: Path) -> None:
    """Overwrite a file and remove it; what a flash disk keeps of it is sealed all the same."""
    with file.open("r+b") as out:
        _overwrite(out)
    file.unlink()


def _overwrite(out: BinaryIO) -> None:
    out.write(os.urandom(os.fstat(out.fileno()).st_size))
    out.flush()
    os.fsync(out.fileno())
