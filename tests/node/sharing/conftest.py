"""Fixtures that the tests in this folder share."""

from tests.node.sharing.desktop_harness import at_once
from tests.node.sharing.owner_prompts import no_session_bus
from tests.node.sharing.transfer_harness import short_transfer_delays

__all__ = ["at_once", "no_session_bus", "short_transfer_delays"]
