"""What a restore brings back although the owner may have revoked, removed or rotated it since, and how to repeat that.

The only record of such a change may have been lost with the disk. A file's absence from a newer snapshot does not
settle it either: an earlier snapshot is how a lost file is recovered. So the owner decides, and is told what to check.
Unattended access needs no entry, because a restore suspends its devices (node/access/devices).
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from consensus.encoding import MalformedError
from node.backup.storage.contents import FILE, file_key, rows_in
from node.backup.storage.snapshots import StoredSnapshot
from node.backup_destinations.registry import all_destinations
from node.backup_destinations.repository import fetch_piece
from node.exits import CommandError
from node.home.data_directory import Home
from node.home.peer_names import ID_DIGITS
from node.objectstore.backends import ObjectStore
from node.sessions.archive.links import ArchiveLinks
from node.sessions.index.catalog_rows import CATALOG
from node.sessions.keys.missing_keys import IF_ROTATED
from node.sharing.reconnecting.agreements import GRANT
from node.store.reading import has_store, read_only
from node.wallet.web_credentials import WEB_CREDENTIALS
from pipeline.clock import wall_ms

_Found = Iterator[tuple[str, Path | None]]
"""The name of each item, which may be empty, and the file that a revocation removes or replaces."""


@dataclass(frozen=True, slots=True)
class _Revocable:
    """One kind of thing that a snapshot holds."""

    title: str
    find: Callable[[Home], _Found]
    remedy: str
    is_rewritten: bool = False
    """Whether ordinary use changes its files, so that only their absence says something."""


def _always(_home: Home) -> _Found:
    yield "", None


def _credentials(kind: str) -> Callable[[Home], _Found]:
    def find(home: Home) -> _Found:
        for file, record in WEB_CREDENTIALS[kind].read_all(home.web / kind):
            if "until" not in record or record["until"] * 1000 > wall_ms():
                yield record.get("name") or record.get("session", "")[:12] or file.name, file

    return find


def _grants(home: Home) -> _Found:
    for file, grant in GRANT.read_all(home.agreements):
        if not grant.key and grant.agreement.until > wall_ms():  # with a key, this node is the guest
            yield grant.agreement.guest.hex()[:ID_DIGITS], file


def _archive_links(home: Home) -> _Found:
    links = ArchiveLinks(home.archive)
    yield from ((link.name, links.path / "to" / link.key) for link in links.readable("to"))
    yield from ((link.name, links.path / "from" / link.key) for link in links.readable("from"))


def _paired_devices(home: Home) -> _Found:
    if has_store(home.store):
        with read_only(home.store) as reader:
            yield from [("", None) for _ in reader.scan(CATALOG, ("device",), limit=1)]


def _onion_address(home: Home) -> _Found:
    if home.onion.exists():
        yield "", home.onion


def _destinations(home: Home) -> _Found:
    names = [each.name for each in all_destinations(home.backups) if not each.is_retired]
    if len(names) > 1:  # the owner has just chosen to restore from one
        yield from ((name, None) for name in names)


def _settings(home: Home) -> _Found:
    """Yield the settings that admit someone, send something away or delete something."""
    config = home.config()
    values = {
        "alerts.webhook": config.alerts_webhook,
        "network.rpc_reader": config.rpc_reader,
        "store.chunks_to": config.store_chunks_to,
        "store.retention": config.retention,
        "web.reader": config.web_reader,
    }
    yield from ((name, None) for name, value in values.items() if value)


def _policies(home: Home) -> _Found:
    yield from ((file.stem, file) for file in sorted(home.policies.glob("[!.]*")))


_REVOCABLE: Final = (
    _Revocable(
        "deletions and legal holds",
        _always,
        "repeat them, or take them from a newer disk with `lucid-node backup add-sessions --from DEST`",
    ),
    _Revocable("keys", _always, IF_ROTATED),
    _Revocable("passphrase", _always, "`lucid-node keys change-passphrase`"),
    _Revocable(
        "web accounts",
        _credentials("accounts"),
        "`lucid-node web account remove NAME`, also if its passphrase, authenticator or limit has changed",
    ),
    _Revocable("recovery codes", _credentials("recovery"), "`lucid-node web account recovery-codes NAME`"),
    _Revocable("API tokens", _credentials("tokens"), "`lucid-node web token revoke NAME`"),
    _Revocable("links to proofs", _credentials("proofs"), "revoke them on the session's Export page"),
    _Revocable("guests' grants", _grants, "`lucid-node grants --revoke ID`", is_rewritten=True),
    _Revocable("archives and workstations", _archive_links, "`lucid-node archive remove NAME`"),
    _Revocable("paired devices", _paired_devices, "check `lucid-node pair devices`, and `lucid-node pair remove NAME`"),
    _Revocable("onion address", _onion_address, "`lucid-node onion rotate --emergency`"),
    _Revocable("backup destinations", _destinations, "if you had retired one, `lucid-node backup retire NAME`"),
    _Revocable("settings", _settings, "change them under Settings, or in config.toml"),
    _Revocable("sharing policies", _policies, "change them on the Policies page"),
)


def read_files(store: ObjectStore, snapshot: StoredSnapshot) -> dict[bytes, bytes] | None:
    """Return a snapshot's small files by their row keys, or None if it cannot be read."""
    with suppress(CommandError, MalformedError):  # the restore has succeeded, and the list only loses its marks
        pieces = (fetch_piece(snapshot.series, store, name) for name in snapshot.pieces())
        return {key: value for piece in pieces for key, value in rows_in(piece) if key.startswith(FILE)}
    return None


def describe_revived(home: Home, newest: Mapping[bytes, bytes] | None) -> dict[str, str]:
    """Return a line for each kind of thing that a restored directory has, by its title.

    `newest` holds the files of the destination's newest snapshot, if another one was restored.
    """
    lines = {}
    for kind in _REVOCABLE:
        try:
            names = dict.fromkeys(_mark(home, kind, name, file, newest) for name, file in kind.find(home))
        except (CommandError, OSError):  # the restore and `doctor` name the damaged file
            names = {"cannot be listed": None}
        if names:
            listed = ", ".join(filter(None, names))
            lines[kind.title] = f"{kind.title}{f' ({listed})' if listed else ''}: {kind.remedy}"
    return lines


def _mark(home: Home, kind: _Revocable, name: str, file: Path | None, newest: Mapping[bytes, bytes] | None) -> str:
    if newest is None or file is None:
        return name
    if (later := newest.get(file_key(home.path, file))) is None:
        return f"{name} [gone from the newest snapshot]".lstrip()
    return name if kind.is_rewritten or later == file.read_bytes() else f"{name} [changed since]".lstrip()


def end_logins(home: Home) -> None:
    """Remove the web UI's logins and sign-in links, which may have been ended or used up since. Raises OSError."""
    for kind in WEB_CREDENTIALS.values():
        for file in home.path.glob(kind.pattern) if kind.is_transient else ():
            file.unlink()
