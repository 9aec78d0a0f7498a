"""What a session needs to know if it is the visit of a device with unattended access (node/access)."""

from collections.abc import Callable
from dataclasses import dataclass, field
from math import inf
from pathlib import Path

import trio

from consensus.ids import NodeId
from node.virtual_desktops.application.supervision import SoleApplication
from pipeline.proofs.wording import Published, Wording


@dataclass(frozen=True, slots=True)
class DeviceVisit:
    """One device that has signed in. The process that owns the onion address relays its connections."""

    address: str
    listener: trio.SocketListener
    secret: bytes = field(repr=False)
    """The secret of the session's only link."""
    key: NodeId | None
    """The only key that may use the link, if the device has signed in with one."""
    notes: tuple[Wording | Published, ...]
    """The sentences about the device and its desktop for the manifest."""
    is_virtual: bool
    """Whether the display is the device's own, which follows its window's size and has no owner to show anything to."""
    gateway_port: int
    """The loopback port of that process, to which temporary addresses lead."""
    application: SoleApplication | None = None
    transfers: Path | None = None
    """The device's directory for uploads and downloads."""
    transfers_on_desktop: str = ""
    """Where the desktop's programs find that directory."""
    upload_room: Callable[[], int] | None = None
    """Returns the bytes that the device may still store, if it has a limit. Blocks."""
    is_rescue: bool = False
    account: str = ""
    """The other user who runs the desktop's programs, if any."""
    no_space_ending: str = "the machine has no space left for recordings"
    """What the device is told if the recording runs out of space."""
    closes_at: Callable[[], float] = lambda: inf
    """Returns the time at which a virtual desktop's programs will be closed, in Unix ms."""
