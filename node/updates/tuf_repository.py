"""The publishers' side of a release repository, following The Update Framework (TUF).

    FOLDER/metadata/N.root.json  N.targets.json  N.snapshot.json  timestamp.json     what nodes read
    FOLDER/targets/SHA256.NAME                                                       releases, wheels and pages
    FOLDER/staged/                                                                   changes that await signatures

The root role (which keys may sign) and the targets role (what is released) each need two of three offline keys. An
online key signs a fresh timestamp every few weeks; without it a mirror could serve an old repository indefinitely.

Source: the TUF specification 1.0, python-tuf.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from securesystemslib.signer import CryptoSigner, SSlibKey
from tuf.api.exceptions import RepositoryError
from tuf.api.metadata import Metadata, MetaFile, Root, Snapshot, TargetFile, Targets, Timestamp
from tuf.api.serialization import DeserializationError
from tuf.api.serialization.json import JSONSerializer

from consensus.records import pack, unpack
from node.appliance.release_info import LISTED, RELEASES_MAX, Release, Releases
from node.exits import UnavailableError, UsageError, reason
from pipeline import durable

DAYS: Final[Mapping[str, int]] = {Root.type: 730, Targets.type: 365, Snapshot.type: 60, Timestamp.type: 30}
"""The lifetime of each role's metadata: long enough for offline keys, short enough to notice stale metadata."""
KEYS: Final[Mapping[str, tuple[int, int]]] = {Root.type: (3, 2), Targets.type: (3, 2)}
"""The number of keys and the signature threshold of each offline role."""
SIGNED: Final = (Root.type, Targets.type)
_SERIALIZER: Final = JSONSerializer(compact=True)


def signer(seed: bytes) -> CryptoSigner:
    """Return the signer for an Ed25519 seed."""
    return CryptoSigner(Ed25519PrivateKey.from_private_bytes(seed))


def public(key: bytes) -> SSlibKey:
    """Convert an Ed25519 public key to its form in the metadata."""
    return SSlibKey.from_crypto(Ed25519PublicKey.from_public_bytes(key))


class ReleaseRepository:
    """A release repository. Each change is staged, and takes effect once enough keys have signed it."""

    def __init__(self, folder: Path, now: Callable[[], datetime] = lambda: datetime.now(UTC)) -> None:
        self.path = folder
        self._now = now
        self._metadata = folder / "metadata"
        self._targets = folder / "targets"
        self._staged = folder / "staged"

    @property
    def is_begun(self) -> bool:
        """Whether the creation of the repository has at least started."""
        return self._metadata.exists()

    def refuse_if_created(self) -> None:
        """Raise UsageError unless the repository is absent, or its creation was interrupted."""
        if (self._metadata / "timestamp.json").exists() or any(self._targets.glob("*.whl")):
            raise self._exists_error()

    def _exists_error(self) -> UsageError:
        return UsageError(f"{self.path} is already a release repository; nothing was changed")

    def create(self, people: Mapping[str, Sequence[SSlibKey]], online: SSlibKey) -> None:
        """Create the repository, and stage its first root and an empty list of releases.

        Raises UsageError or UnavailableError.
        """
        self.refuse_if_created()
        if (published := self._newest(Root.type)) is not None:
            if online.keyid not in published.signed.keys:
                raise self._exists_error()
            return  # only signatures are missing
        try:
            for folder in (self._metadata, self._targets, self._staged):
                folder.mkdir(parents=True, exist_ok=True)
                durable.sync_name(folder)
            durable.sync_name(self.path)
        except OSError as error:
            raise UnavailableError(f"cannot create {error.filename}: {reason(error)}") from error
        root = Root(version=1, expires=self._until(Root.type))
        for role, keys in people.items():
            for key in keys:
                root.add_key(key, role)
            root.roles[role].threshold = KEYS[role][1]
        for role in (Snapshot.type, Timestamp.type):
            root.add_key(online, role)
        self._stage(Metadata(root))
        self._stage(Metadata(Targets(version=1, expires=self._until(Targets.type))))
        self.list_releases(lambda _: ())

    @property
    def root(self) -> Root:
        """The published TUF root, which lists the signing keys, or the first staged one if none is published yet."""
        root: Root = (self._newest(Root.type) or self._next(Root.type)).signed
        return root

    def releases(self) -> tuple[Release, ...]:
        """Return the releases, including those that await signatures."""
        target = self._next(Targets.type).signed.targets.get(LISTED)
        return () if target is None else unpack(Releases, self._file(target).read_bytes()).releases

    def page(self, name: str) -> Path | None:
        """Return the file of a release's page or checker, whose name starts with its SHA-256, if any."""
        target = self._next(Targets.type).signed.targets.get(name)
        return None if target is None else self._file(target)

    def was_released(self, version: str) -> bool:
        """Return whether this version was ever released here."""
        # A wheel alone proves nothing: an interrupted publication leaves one that no signed list names.
        lists = (_read(file).signed.targets for file in self._metadata.glob(f"*.{Targets.type}.json"))
        return any(name.startswith(f"lucid_node-{version}-") for names in lists for name in names)

    def list_releases(
        self, change: Callable[[tuple[Release, ...]], tuple[Release, ...]], files: Iterable[Path] = ()
    ) -> None:
        """Stage a changed list of releases with its new wheels and pages.

        The oldest releases over the limit are dropped, and so are the files that no release uses.
        """
        made = self._next(Targets.type)
        listed = Releases(change(self.releases())[:RELEASES_MAX])
        needed = {name for release in listed.releases for each in release.wheelhouses for name in each.wheels}
        used = needed | {name for each in listed.releases for name in (each.viewer, each.auditor_page, each.checker)}
        known = {name: target for name, target in made.signed.targets.items() if name in used}
        for file in files:
            known[file.name] = self._add(file.name, file.read_bytes())
        if missing := sorted(needed - known.keys()):
            raise UsageError(f"a release needs the missing wheels {', '.join(missing)}")
        known[LISTED] = self._add(LISTED, pack(listed))
        made.signed.targets = known
        self._stage(made)

    def replace_key(self, old: str, new: SSlibKey) -> list[str]:
        """Stage a root in which `new` replaces the key whose ID starts with `old`. Return the affected roles."""
        made = self._next(Root.type)
        ids = [key_id for key_id in made.signed.keys if old and key_id.startswith(old)]
        if len(ids) != 1:
            raise UsageError(
                f"{len(ids)} keys match the ID prefix {old!r}: list the keys with `lucid-node release show DIR`"
            )
        roles = [role for role, held in made.signed.roles.items() if ids[0] in held.keyids]
        for role in roles:
            made.signed.revoke_key(ids[0], role)
            made.signed.add_key(new, role)
        self._stage(made)
        return roles

    def renew(self) -> None:
        """Stage the TUF root and the list of releases for signing again, unchanged except for a later expiry."""
        for role in SIGNED:
            self._stage(self._next(role))

    def sign(self, signers: Sequence[CryptoSigner]) -> dict[str, int]:
        """Sign the staged changes and publish those that reach their threshold; return the missing signatures by role.

        With the online key, also sign a fresh snapshot and timestamp.
        """
        for role in SIGNED:
            if (self._staged / f"{role}.json").exists():
                self._sign_staged(role, signers)
        root = self._newest(Root.type)
        if root is not None:
            self._sign_timestamp(root.signed, signers)
        return self.missing_signatures()

    def missing_signatures(self) -> dict[str, int]:
        """Count the missing signatures by role. `timestamp` appears when the online key still has to sign."""
        missing = {}
        for role in SIGNED:
            if (self._staged / f"{role}.json").exists():
                made = self._next(role)
                missing[role] = max(_count_missing(made, root, role) for root in self._deciding_roots(made, role))
        listed = self._newest(Targets.type)
        stamp = self._newest(Timestamp.type)
        shown = self._newest(Snapshot.type)
        if stamp is None or (shown and shown.signed.version != stamp.signed.snapshot_meta.version):
            shown = None  # nodes find a snapshot only through the timestamp
        if listed and (shown is None or shown.signed.meta["targets.json"].version != listed.signed.version):
            missing[Timestamp.type] = 1
        return missing

    def expires(self) -> dict[str, datetime]:
        """Return when the metadata of each TUF role expires."""
        parts = {role: self._newest(role) for role in DAYS}
        return {role: made.signed.expires for role, made in parts.items() if made is not None}

    def _sign_staged(self, role: str, signers: Sequence[CryptoSigner]) -> None:
        made = self._next(role)
        judges = self._deciding_roots(made, role)
        allowed = {keyid for root in judges for keyid in root.roles[role].keyids}
        for signer in signers:
            if signer.public_key.keyid in allowed:
                made.sign(signer, append=True)
        durable.replace(self._staged / f"{role}.json", made.to_bytes(_SERIALIZER), 0o644)
        if not any(_count_missing(made, root, role) for root in judges):
            durable.replace(self._metadata / f"{made.signed.version}.{role}.json", made.to_bytes(_SERIALIZER), 0o644)
            durable.remove(self._staged / f"{role}.json")
            if (
                role == Root.type
                and (listed := self._newest(Targets.type))
                and _count_missing(listed, made.signed, Targets.type)
            ):
                self._stage(listed)  # one of its signatures is no longer valid

    def _deciding_roots(self, made: "Metadata[Any]", role: str) -> list[Root]:
        """Return the roots whose thresholds apply. A new root must satisfy its own and its predecessor's."""
        before = self._newest(Root.type)
        return [
            metadata for metadata in (before and before.signed, made.signed if role == Root.type else None) if metadata
        ] or [self.root]

    def _sign_timestamp(self, root: Root, signers: Sequence[CryptoSigner]) -> None:
        """Sign a new snapshot and timestamp, if the online key is among the signers."""
        online = next(
            (signer for signer in signers if signer.public_key.keyid in root.roles[Timestamp.type].keyids), None
        )
        listed = self._newest(Targets.type)
        before = self._newest(Snapshot.type)
        last = self._newest(Timestamp.type)
        if online is None or listed is None:
            return
        numbers = [0 if metadata is None else metadata.signed.version for metadata in (before, last)]
        snapshot = Snapshot(version=numbers[0] + 1, expires=self._until(Snapshot.type))
        snapshot.meta = {f"{Targets.type}.json": MetaFile(listed.signed.version)}
        stamp = Timestamp(version=numbers[1] + 1, expires=self._until(Timestamp.type))
        stamp.snapshot_meta = MetaFile(snapshot.version)
        for name, signed in ((f"{snapshot.version}.snapshot", snapshot), (Timestamp.type, stamp)):
            made: Metadata[Any] = Metadata(signed)
            made.sign(online)
            durable.replace(self._metadata / f"{name}.json", made.to_bytes(_SERIALIZER), 0o644)

    def _stage(self, made: "Metadata[Any]") -> None:
        """Stage a change for signing, under the next version number."""
        role = made.signed.type
        before = self._newest(made.signed.type)
        made.signed.version = 1 if before is None else before.signed.version + 1
        made.signed.expires = self._until(role)
        made.signatures.clear()
        durable.replace(self._staged / f"{role}.json", made.to_bytes(_SERIALIZER), 0o644)

    def _next(self, role: str) -> "Metadata[Any]":
        """Return a role's staged metadata, or else its published metadata. Raises UsageError if there is neither."""
        with suppress(FileNotFoundError):
            return _read(self._staged / f"{role}.json")
        metadata = self._newest(role)
        if metadata is None:
            raise UsageError(
                f"{self.path} is not a release repository: create one with `lucid-node release init DIR --keys KEYS`"
            )
        return metadata

    def _newest(self, role: str) -> "Metadata[Any] | None":
        if role == Timestamp.type:
            files = list(self._metadata.glob("timestamp.json"))
        else:
            files = sorted(self._metadata.glob(f"*.{role}.json"), key=lambda file: int(file.name.partition(".")[0]))
        return _read(files[-1]) if files else None

    def _until(self, role: str) -> datetime:
        return self._now().replace(microsecond=0) + timedelta(days=DAYS[role])

    def _add(self, name: str, data: bytes) -> TargetFile:
        target = TargetFile.from_data(name, data, ["sha256"])
        file = self._file(target)
        if not file.exists():
            durable.create(file, data, 0o644)
        return target

    def _file(self, target: TargetFile) -> Path:
        return self._targets / f"{target.hashes['sha256']}.{target.path}"


def _read(file: Path) -> "Metadata[Any]":
    data = file.read_bytes()
    try:
        return Metadata.from_bytes(data)
    except (DeserializationError, RepositoryError) as error:
        raise UsageError(f"{file} is damaged: restore it from a copy of the repository") from error


def _count_missing(made: "Metadata[Any]", root: Root, role: str) -> int:
    """Return how many more signatures a role's metadata needs to reach the threshold in a TUF root."""
    result = root.get_verification_result(role, made.signed_bytes, made.signatures)
    return max(0, result.threshold - len(result.signed))
