"""Fixtures that the tests in this folder share."""

from tests.node.access.owner_commands import owner_home, run
from tests.node.access.visits import spaced_home
from tests.node.tor.road import no_network
from tests.node.virtual_desktops.walls import walls
from tests.system.devnets import folder

__all__ = ["folder", "no_network", "owner_home", "run", "spaced_home", "walls"]
