"""Fixtures that the tests in this folder share."""

from tests.node.web.backups_page import backup_operator, recorded_machine
from tests.node.web.clients import ann

__all__ = ["ann", "backup_operator", "recorded_machine"]
