"""Fixtures that the tests in this folder share."""

from tests.node.sharing.owner_prompts import no_session_bus
from tests.node.tor.conftest import private_tor
from tests.node.tor.road import no_network
from tests.node.virtual_desktops.walls import walls
from tests.system.autostart import autostart_home
from tests.system.devnets import folder
from tests.system.first_run import other_disk
from tests.system.portal_guest import offline_home
from tests.system.portal_user import user
from tests.system.recording_home import plaintext_home
from tests.system.screens import screen_tools
from tests.system.servers import offline_server, server
from tests.system.standalone_node import node_folder

__all__ = [
    "autostart_home",
    "folder",
    "no_network",
    "no_session_bus",
    "node_folder",
    "offline_home",
    "offline_server",
    "other_disk",
    "plaintext_home",
    "private_tor",
    "screen_tools",
    "server",
    "user",
    "walls",
]
