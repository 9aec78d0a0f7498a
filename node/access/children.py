"""The messages between the listener and the processes of visits and desktops, and the entry of those processes.

Released listeners and desktops expect a string in every field.
"""

import socket
import sys
from collections.abc import Awaitable, Callable
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated, Final, cast

import trio

from consensus.encoding import MalformedError
from consensus.ids import Millis
from consensus.records import pack, unpack
from node.access.devices import AccessDevice, DeviceDesktop
from node.exits import DONE, CommandError, UnavailableError
from node.home.data_directory import Home
from node.runtime import entrypoint
from pipeline.child_channel import ChildChannel
from pipeline.child_messages import REST, AsText, ChildFailure, Message, dump_message

_DECIMAL: Final = AsText(str, int)
_Flag = Annotated[bool, AsText(lambda _is_set: "", lambda _text: True)]


def _packed(kind: type) -> AsText:
    return AsText(lambda record: pack(record).hex(), lambda text: unpack(kind, bytes.fromhex(text)))


@dataclass(frozen=True, slots=True)
class DesktopOrder:
    """The first message to a desktop's process. `hidden` is a file that a sandbox must not show."""

    device: str
    desktop: Annotated[DeviceDesktop, _packed(DeviceDesktop)]
    hidden: str
    kind: str = ""
    trial: _Flag = False
    shared: _Flag = False
    """Whether the desktop gets a socket."""
    lasting: _Flag = False
    """Whether it outlives the connection on which the order came."""


@dataclass(frozen=True, slots=True)
class DesktopDescription:
    """What a running desktop sends on each connection."""

    DISPLAY: str
    XAUTHORITY: str
    since: Annotated[Millis, _DECIMAL]
    kind: str
    application: str = ""
    """The socket on which a desktop with one application offers to run it."""
    failing: str = ""
    """A file that exists while the failed session waits for its next attempt."""
    network: Annotated[str | None, AsText(str, str)] = None
    """The DesktopNetwork of its sandbox. A desktop without one names none, and nor does one of 0.7.0 or earlier."""
    attended: _Flag = field(default=False, compare=False)
    """Whether another process is connected."""

    @property
    def variables(self) -> dict[str, str]:
        """The variables that lead to the desktop."""
        return {"DISPLAY": self.DISPLAY, "XAUTHORITY": self.XAUTHORITY}


@dataclass(frozen=True, slots=True)
class EndDesktop:
    """Tells a desktop to end its programs, and then to close the connection."""

    end: str = ""


@dataclass(frozen=True, slots=True)
class VisitOrder:
    """The first message to a visit's process. It inherits the descriptors `keys` and `listener`."""

    device: Annotated[AccessDevice, _packed(AccessDevice)]
    keys: str
    address: str
    secret: Annotated[bytes, AsText(bytes.hex, bytes.fromhex)]
    listener: Annotated[int, _DECIMAL]
    gateway: Annotated[int, _DECIMAL]
    notice: str
    rescue: str | None = None
    """Why this is a rescue visit; empty for any other."""
    locker: str = ""
    """What had locked the logged-in desktop."""
    since: Annotated[Millis | None, _DECIMAL] = None
    """When the virtual desktop started; None for the logged-in one."""
    application: str = ""
    taken_over: _Flag = False
    """Whether an earlier visit has started that application's desktop."""
    variables: Annotated[dict[str, str], REST] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class VisitSession:
    """Sent once the session's opening is stored and the device may come in, and again once the session is sealed."""

    session: str
    rescue: str = ""


@dataclass(frozen=True, slots=True)
class GuestWaiting:
    """Names the guest who waits for the owner's admission."""

    waiting: str


@dataclass(frozen=True, slots=True)
class GuestAdmitted:
    """Reports that the guest is in."""

    admitted: str = ""


@dataclass(frozen=True, slots=True)
class VisitEnded:
    """Reports why the guest can no longer return."""

    ended: str


@dataclass(frozen=True, slots=True)
class IdleLimit:
    """Gives a visit a new idle limit in seconds, or none with 0."""

    idle: Annotated[int, _DECIMAL]


@dataclass(frozen=True, slots=True)
class DeviceExpiry:
    """Gives a visit its device's new expiry, or none with 0."""

    expires: Annotated[Millis, _DECIMAL]


@dataclass(frozen=True, slots=True)
class AdmitDevice:
    """Tells a visit's process that its device no longer has to wait for the owner."""

    admit: str = ""


@dataclass(frozen=True, slots=True)
class VisitNotice:
    """Gives a visit's process a notice for its guest."""

    notice: str


@dataclass(frozen=True, slots=True)
class StopVisit:
    """Tells a visit's process to end its session, and why."""

    stop: str
    handover: _Flag = False
    """Whether the desktop's only application keeps running for the device's next visit."""


async def expect_message(channel: ChildChannel, if_gone: str, *kinds: type[Message]) -> Message:
    """Return a child's next message of these kinds. Raises UnavailableError if the child has failed or gone."""
    try:
        message = await channel.receive(ChildFailure, *kinds) or ChildFailure(if_gone)
    except MalformedError as error:
        raise UnavailableError(str(error)) from error
    if isinstance(message, ChildFailure):
        with trio.move_on_after(1):  # a process that is signalled while it exits would log a traceback
            await channel.wait_closed()
        raise UnavailableError(message.error, message.error_id, **message.error_values)
    return cast(Message, message)


def run_child(kind: type[Message], work: Callable[[Home, ChildChannel, Message], Awaitable[None]]) -> int:
    """Run a child's work on its order, and report any failure. Return the exit code. The arguments are HOME FD."""
    home = Home(Path(sys.argv[1]))
    sock = socket.socket(fileno=int(sys.argv[2]))
    sock.set_inheritable(False)

    async def serve() -> int:
        with closing(ChildChannel(sock.dup())) as channel:
            if order := await channel.receive(kind):
                await work(home, channel, order)
        return DONE

    def report(error: CommandError) -> None:
        sock.sendall(dump_message(ChildFailure(str(error), error.code, error.error_id, dict(error.error_values))))

    with sock:
        return entrypoint.run(lambda: trio.run(serve), report, [home.path])
