"""A folder of releases as its publishers keep it, by The Update Framework (TUF): who may sign what, until when, and what is there.

    FOLDER/metadata/N.root.json  N.targets.json  N.snapshot.json  timestamp.json     what nodes read
    FOLDER/targets/SHA256.NAME                                                       the list of releases, and wheels
    FOLDER/staged/                                                                   what still lacks signatures

Two of three keys sign who may sign (root), and two of three what is released (targets): they stay with people, offline. One more
key says every few weeks that this is still the newest: without it a mirror could show an old folder for ever.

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
"""How long each is good: long enough for keys that lie in a drawer, short enough that a node notices when it is shown old ones."""
KEYS: Final[Mapping[str, tuple[int, int]]] = {Root.type: (3, 2), Targets.type: (3, 2)}
"""Of the keys of people: how many there are, and how many have to sign."""
SIGNED: Final = (Root.type, Targets.type)
_SPELLED: Final = JSONSerializer(compact=True)


def signer(seed: bytes) -> CryptoSigner:
    """What signs with an Ed25519 key."""
    return CryptoSigner(Ed25519PrivateKey.from_private_bytes(seed))


def public(key: bytes) -> SSlibKey:
    """The public half of an Ed25519 key, as metadata has it."""
    return SSlibKey.from_crypto(Ed25519PublicKey.from_public_bytes(key))


class ReleaseFolder:
    """The folder; each change is staged first, and takes effect once enough keys have signed it."""

    def __init__(self, folder: Path, now: Callable[[], datetime] = lambda: datetime.now(UTC)) -> None:
        self.path, self._now = folder, now
        self._metadata, self._targets, self._staged = folder / "metadata", folder / "targets", folder / "staged"

    def begin(self, people: Mapping[str, Sequence[SSlibKey]], online: SSlibKey) -> None:
        """Make the folder and stage its first root and an empty list of releases; raises Usage, Unavailable."""
        if self._metadata.exists():
            raise UsageError(f"{self.path} has releases already; nothing was changed")
        try:
            for folder in (self._metadata, self._targets, self._staged):
                folder.mkdir(parents=True)
        except OSError as error:
            raise UnavailableError(f"{error.filename} cannot be made: {reason(error)}") from error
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
        """Who may sign: as it is in force, or else as it is staged first."""
        found: Root = (self._newest(Root.type) or self._next(Root.type)).signed
        return found

    def releases(self) -> tuple[Release, ...]:
        """The releases, those that still lack signatures among them."""
        target = self._next(Targets.type).signed.targets.get(LISTED)
        return () if target is None else unpack(Releases, self._file(target).read_bytes()).releases

    def had(self, version: str) -> bool:
        """Whether there ever was a release of that version here."""
        return any(self._targets.glob(f"*.lucid_node-{version}-*.whl"))

    def list_releases(
        self, change: Callable[[tuple[Release, ...]], tuple[Release, ...]], wheels: Iterable[Path] = ()
    ) -> None:
        """Stage another list of releases, with wheels that it needs; the oldest of too many leave it, and wheels that none needs."""
        made, listed = self._next(Targets.type), Releases(change(self.releases())[:RELEASES_MAX])
        needed = {name for one in listed.releases for each in one.wheelhouses for name in each.wheels}
        known = {name: target for name, target in made.signed.targets.items() if name in needed}
        for wheel in wheels:
            known[wheel.name] = self._add(wheel.name, wheel.read_bytes())
        if missing := sorted(needed - known.keys()):
            raise UsageError(f"a release needs {', '.join(missing)}, and nobody has given that")
        known[LISTED] = self._add(LISTED, pack(listed))
        made.signed.targets = known
        self._stage(made)

    def replace_key(self, old: str, new: SSlibKey) -> list[str]:
        """Stage a root in which another key has the place of one, which is named by the first digits of its id; of which roles."""
        made = self._next(Root.type)
        ids = [one for one in made.signed.keys if old and one.startswith(old)]
        if len(ids) != 1:
            raise UsageError(f"{len(ids)} keys begin with {old or 'nothing'}: `lucid-node release show DIR` lists them")
        roles = [role for role, held in made.signed.roles.items() if ids[0] in held.keyids]
        for role in roles:
            made.signed.revoke_key(ids[0], role)
            made.signed.add_key(new, role)
        self._stage(made)
        return roles

    def renew(self) -> None:
        """Stage root and list of releases as they are, good for longer."""
        for role in SIGNED:
            self._stage(self._next(role))

    def sign(self, signers: Sequence[CryptoSigner]) -> dict[str, int]:
        """Sign what is staged with the keys that may, and put in force what enough have signed; how many still lack, by role.

        With the online key it also says anew that this is the newest.
        """
        for role in SIGNED:
            if (self._staged / f"{role}.json").exists():
                self._sign_staged(role, signers)
        root = self._newest(Root.type)
        if root is not None:
            self._vouch(root.signed, signers)
        return self.lacks()

    def lacks(self) -> dict[str, int]:
        """How many signatures what is staged still lacks, by role; `timestamp` where only the online key has to follow."""
        found = {}
        for role in SIGNED:
            if (self._staged / f"{role}.json").exists():
                made = self._next(role)
                found[role] = max(_lacking(made, root, role) for root in self._judges(made, role))
        listed, shown = self._newest(Targets.type), self._newest(Snapshot.type)
        if listed and (shown is None or shown.signed.meta["targets.json"].version != listed.signed.version):
            found[Timestamp.type] = 1
        return found

    def expires(self) -> dict[str, datetime]:
        """Until when each part is good."""
        parts = {role: self._newest(role) for role in DAYS}
        return {role: made.signed.expires for role, made in parts.items() if made is not None}

    def _sign_staged(self, role: str, signers: Sequence[CryptoSigner]) -> None:
        made = self._next(role)
        judges = self._judges(made, role)
        allowed = {one for root in judges for one in root.roles[role].keyids}
        for one in signers:
            if one.public_key.keyid in allowed:
                made.sign(one, append=True)
        durable.replace(self._staged / f"{role}.json", made.to_bytes(_SPELLED), 0o644)
        if not any(_lacking(made, root, role) for root in judges):
            durable.replace(self._metadata / f"{made.signed.version}.{role}.json", made.to_bytes(_SPELLED), 0o644)
            (self._staged / f"{role}.json").unlink()
            if (
                role == Root.type
                and (listed := self._newest(Targets.type))
                and _lacking(listed, made.signed, Targets.type)
            ):
                self._stage(listed)  # one of its signatures counts no more

    def _judges(self, made: "Metadata[Any]", role: str) -> list[Root]:
        """By whose keys something is judged: a root by its own and by those of the one before it."""
        before = self._newest(Root.type)
        return [one for one in (before and before.signed, made.signed if role == Root.type else None) if one] or [
            self.root
        ]

    def _vouch(self, root: Root, signers: Sequence[CryptoSigner]) -> None:
        """Say that this is the newest, where the key for that is at hand."""
        online = next((one for one in signers if one.public_key.keyid in root.roles[Timestamp.type].keyids), None)
        listed, before, last = self._newest(Targets.type), self._newest(Snapshot.type), self._newest(Timestamp.type)
        if online is None or listed is None:
            return
        numbers = [0 if one is None else one.signed.version for one in (before, last)]
        snapshot = Snapshot(version=numbers[0] + 1, expires=self._until(Snapshot.type))
        snapshot.meta = {f"{Targets.type}.json": MetaFile(listed.signed.version)}
        stamp = Timestamp(version=numbers[1] + 1, expires=self._until(Timestamp.type))
        stamp.snapshot_meta = MetaFile(snapshot.version)
        for name, signed in ((f"{snapshot.version}.snapshot", snapshot), (Timestamp.type, stamp)):
            made: Metadata[Any] = Metadata(signed)
            made.sign(online)
            durable.replace(self._metadata / f"{name}.json", made.to_bytes(_SPELLED), 0o644)

    def _stage(self, made: "Metadata[Any]") -> None:
        """Keep a change to be signed, under the next number."""
        role, before = made.signed.type, self._newest(made.signed.type)
        made.signed.version = 1 if before is None else before.signed.version + 1
        made.signed.expires = self._until(role)
        made.signatures.clear()
        durable.replace(self._staged / f"{role}.json", made.to_bytes(_SPELLED), 0o644)

    def _next(self, role: str) -> "Metadata[Any]":
        """What is staged, or else in force; raises Usage where there is neither."""
        with suppress(FileNotFoundError):
            return _read(self._staged / f"{role}.json")
        found = self._newest(role)
        if found is None:
            raise UsageError(
                f"{self.path} has no releases: `lucid-node release begin DIR --keys KEYS` makes such a folder"
            )
        return found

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
        raise UsageError(f"{file} is damaged: take it from a copy of this folder") from error


def _lacking(made: "Metadata[Any]", root: Root, role: str) -> int:
    """How many signatures something lacks by the keys of a root."""
    found = root.get_verification_result(role, made.signed_bytes, made.signatures)
    return max(0, found.threshold - len(found.signed))
