"""Every kind of state file in a data directory, for `doctor` and the health monitor."""

from typing import Final

from node.alerts import ALERT
from node.alerts.state import HEALTH_STATE
from node.files.failures import FAILURE
from node.files.state_file import StateFile

STATE_FILES: Final[tuple[StateFile[object], ...]] = (
    ALERT,
    FAILURE,
    HEALTH_STATE,
)
