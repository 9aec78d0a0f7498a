"""Declarations of the daemon calls that apply changes of config.toml."""

from typing import Annotated, Final, TypedDict

from node.control.declaration import DaemonCall, NoFields


class PendingSettings(TypedDict):
    """The differences between config.toml and the settings that the daemon runs with."""

    pending: Annotated[list[str], "The settings that take effect at the next restart, as `SECTION.NAME`."]
    invalid: Annotated[str, "Why the node cannot start with config.toml; empty if the file is valid."]
    failure: Annotated[str, "Why the last restart went back to the previous settings; empty if it did not."]


PENDING_SETTINGS: Final = DaemonCall(
    "pending_settings", NoFields, PendingSettings, "List the changed settings that need a restart.", early=True
)

RESTART: Final = DaemonCall(
    "restart",
    NoFields,
    PendingSettings,
    "Read config.toml again and restart the node with it.",
    details="Returns before the restart, which needs no passphrase. Recordings continue, and guests are disconnected. "
    "An invalid file is refused. If the node cannot start with the new settings, it returns to the previous ones.",
)
