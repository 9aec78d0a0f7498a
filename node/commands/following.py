"""Makes a running node follow the network file that a command has installed."""

import time
from contextlib import suppress
from typing import Final

from node.control.client import DaemonStartingError, NoDaemonError, ask
from node.exits import CommandError
from node.home.data_directory import Home
from node.network_spec.calls import RELOAD_NETWORK
from node.text.console import Console

RESTART_S: Final = 60.0
POLL_S: Final = 0.25


def follow_revision(home: Home, console: Console) -> None:
    """Restart a running node with its new network file, and wait for it, so that the next command finds it ready."""
    try:
        if not ask(home.path, RELOAD_NETWORK).get("restarting"):
            return
    except (NoDaemonError, DaemonStartingError):
        return  # it reads the file when it starts
    except CommandError:
        console.warn("the running node could not load the new network file: restart it now, or it keeps the old one")
        return
    deadline = time.monotonic() + RESTART_S
    while time.monotonic() < deadline:
        time.sleep(POLL_S)
        with suppress(CommandError):  # it does not answer while it restarts
            if not ask(home.path, RELOAD_NETWORK).get("restarting"):
                console.say("The running node has restarted with the new network file.")
                return
    console.warn("the node is still restarting with the new network file: `lucid-node status` shows when it is up")
