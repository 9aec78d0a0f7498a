"""How much each owner stores on this node, and the volunteer's limits for single owners.

The amounts come from the daemon or, if that is not running, from the data directory. The limits are kept in the setting
`store.owner_limits`.
"""

from collections.abc import Mapping
from contextlib import suppress

from consensus.ids import NodeId
from node.control.client import DaemonStartingError, DaemonUnresponsiveError, NoDaemonError, ask
from node.exits import CommandError, UsageError
from node.files.file_lock import file_lock
from node.home.data_directory import Home
from node.home.settings import Config
from node.home.settings_file import SettingsEdit, settings_version
from node.overlay.replicas.custody_index import HOLDINGS, read_owner_bytes
from node.overlay.replicas.excess import Excess
from node.sessions.read_home import open_for_reading
from node.store.reading import has_store
from node.text import value_parsers
from node.volunteering.calls import OWNERS, OwnerList, OwnerRow
from node.wallet.passphrases import public_node_id


def list_owners(home: Home) -> OwnerList:
    """Return the owners that store replicas here or have a limit. Raises CommandError."""
    home.check()
    if home.network.exists():
        with suppress(NoDaemonError, DaemonUnresponsiveError, DaemonStartingError):
            return ask(home.path, OWNERS)
    return owners_on_disk(home)


def owners_on_disk(home: Home) -> OwnerList:
    """Return the owners as the daemon last recorded them. Raises CommandError."""
    held = {}
    if has_store(home.store):
        with open_for_reading(home.records) as reader:
            held = read_owner_bytes(reader.scan(HOLDINGS, ("owner",)))
    config = home.config()
    limits = owner_limits(config)
    offered = 0 if home.leaving.exists() else config.replicas_gb * 10**9
    excess = Excess(sum(held.values()) - offered, held, limits).size
    return {
        "owners": owner_rows(held, limits),
        "handover": {"bytes": excess, "reasons": ["stopped"] if excess else []},
        "shared_allowance": None,
    }


def owner_rows(held: Mapping[NodeId, int], limits: Mapping[NodeId, int]) -> list[OwnerRow]:
    """Return a row for each owner, largest first, without the fields that need the chain."""
    return [
        OwnerRow(node=owner.hex(), bytes=held.get(owner, 0), limit=limits.get(owner), standing=None, lapsed=None)
        for owner in sorted({*held, *limits}, key=lambda owner: (-held.get(owner, 0), owner))
    ]


def owner_limits(config: Config) -> dict[NodeId, int]:
    """Return the most bytes to store for each limited owner."""
    entries = (entry.split("=") for entry in config.owner_limits.split())
    return {NodeId(bytes.fromhex(owner)): int(limit) for owner, limit in entries}


def parse_limit(text: str) -> int:
    """Parse a limit into bytes. A number without a unit means gigabytes. Raises InvalidValueError."""
    limit = value_parsers.size(text, "gb")
    if not 0 <= limit <= 10**15:
        raise value_parsers.InvalidValueError(
            f"{text!r} is not a valid limit: write a size from 0 to 1000 TB, such as 500 MB"
        )
    return limit


def limit_owner(home: Home, owner: NodeId, limit: int | None) -> None:
    """Store at most `limit` bytes for an owner: 0 refuses it, and None removes its limit. Raises CommandError."""
    if limit is not None and owner == public_node_id(home):
        raise UsageError("that is this node's own ID: store.quota_gb limits the space for your own recordings")
    with file_lock(home.version):  # config.toml itself cannot be locked, because saving replaces it
        version = settings_version(home)
        limits = {**owner_limits(home.config()), owner: limit}
        text = " ".join(f"{node.hex()}={size}" for node, size in limits.items() if size is not None)
        SettingsEdit.prepare(home, {"owner_limits": text}, version).save()
    with suppress(CommandError):  # the call only saves a running daemon the wait until it next reads the file
        ask(home.path, OWNERS)
