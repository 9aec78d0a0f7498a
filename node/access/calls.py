"""The calls that the listener serves on its own socket, in HOME/access.local."""

from typing import Final, NotRequired, TypedDict

from node.control.client import NoDaemonError, ask
from node.control.declaration import DaemonCall, NoFields
from node.exits import UnavailableError
from node.home.data_directory import Home


class ListenerState(TypedDict):
    """The result of `apply`."""

    locked: bool
    """Whether the vault no longer opens with the listener's passphrase."""
    published: bool
    """Whether the address is published."""
    reachability: NotRequired[str]
    """An `AddressState`. A listener that was started before an update has none."""
    problem: str
    """What tor is waiting for, or why it fails."""
    visits: dict[str, str]
    """The session of each device that is visiting, by device ID. It is empty until the recording has started."""
    desktops: list[str]
    """The devices whose virtual desktop is running."""
    waiting: NotRequired[list[str]]
    """Those of `visits` that the owner has yet to admit."""
    failing: NotRequired[list[str]]
    """Those of `desktops` whose command has failed, and waits for its next attempt."""
    unprotected: NotRequired[list[str]]
    """Those of `desktops` that are still in the sandbox of 0.7.0 or earlier."""
    transfers: NotRequired[str]
    """The listener's `~/Transfers`. A command may run with another HOME."""


class KeepVisitArguments(TypedDict):
    """A device's ID, and the second factor that it is about to get, as that is stored."""

    device: str
    credential: str


APPLY: Final = DaemonCall("apply", NoFields, ListenerState, "Apply the stored changes, and describe the listener.")
KEEP_VISIT: Final = DaemonCall(
    "keep", KeepVisitArguments, NoFields, "Let a running visit outlast one new second factor."
)
PROBE: Final = DaemonCall("probe", NoFields, NoFields, "Fetch the sign-in page through Tor, or fail with the reason.")


def apply_changes(home: Home) -> ListenerState | None:
    """Return once the listener has ended what is no longer allowed; None if none runs. Raises UnavailableError."""
    try:
        return ask(home.access_local, APPLY)
    except NoDaemonError:
        return None


def listener_state(home: Home) -> ListenerState | None:
    """Return the listener's state, or None if none runs or it does not respond."""
    try:
        return apply_changes(home)
    except UnavailableError:
        return None
