"""Asks for the devices that a rotation of the master key cuts off."""

from node.control.declaration import NoFields
from node.home.data_directory import Home
from node.sessions.calls import DEVICES
from node.sessions.local_fallback import NodeCaller
from node.store.reading import has_store
from node.wallet.vault import Secrets


def devices_to_reconnect(home: Home, secrets: Secrets | None = None) -> list[str]:
    """Return the names of the other paired devices. Without a daemon, that needs `secrets`. Raises CommandError."""
    if not has_store(home.store):
        return []
    caller = NodeCaller(home, None)
    caller.secrets = secrets
    rows = caller.ask(DEVICES, NoFields())["devices"]
    return [row["name"] or row["node"][:12] for row in rows if row.get("state") not in {"this", "removed"}]
