"""The sockets in a session's journal directory, through which the daemon relays guests and the owner's commands."""

from base64 import b64encode
from collections.abc import Awaitable, Callable
from pathlib import Path

import trio

from consensus.ids import NodeId
from node.control.client import short_socket_path
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.home.data_directory import Home
from node.runtime.log import EventLog
from node.runtime.serving import ConnectionServer
from node.sharing.calls import DeskArguments, DeskResult, DesktopRow
from node.sharing.host.calls import (
    ATTEND,
    CHAT,
    DESCRIBE,
    DEVICE,
    FILM,
    INVITATIONS,
    OBEY,
    ChatLines,
    DeviceOffer,
    InvitationText,
    InvitationTexts,
)
from node.sharing.host.host_commands import HostCommandHandler, command_from_args
from node.sharing.protocol import GUESTS_MAX


async def accept_guests(
    serve_node: Callable[[NodeId, trio.SocketStream], Awaitable[None]],
    path: Path,
    *,
    task_status: trio.TaskStatus[None],
) -> None:
    """Accept the guest connections that the daemon forwards. Each starts with the guest's 32-byte node ID."""

    async def serve(stream: trio.SocketStream) -> None:
        node = bytearray()
        while len(node) < 32 and (part := await stream.receive_some(32 - len(node))):
            node += part
        if len(node) == 32:
            await serve_node(NodeId(bytes(node)), stream)

    with trio.socket.socket(trio.socket.AF_UNIX, trio.socket.SOCK_STREAM) as listener:
        with short_socket_path(path) as name:
            await listener.bind(name)
        listener.listen(GUESTS_MAX)
        server = ConnectionServer(EventLog(), 2 * GUESTS_MAX)  # invalid input ends only that guest's stream
        try:
            await server.run(trio.SocketListener(listener), serve, task_status=task_status)
        finally:
            path.unlink(missing_ok=True)


async def serve_owner(
    home: Home,
    commands: HostCommandHandler,
    path: Path,
    display: str,
    is_window: bool,
    unused: Callable[[], list[InvitationText]],
    reach: tuple[str, str] | None = None,
    *,
    task_status: trio.TaskStatus[None],
) -> None:
    """Serve the control socket for `lucid-node shares`, and for the daemon, which relays the web UI's commands.

    `reach` is the kind and the network of a desktop that was started for this session.
    """

    async def describe(_request: Request[NoFields]) -> DesktopRow:
        row: DesktopRow = {**commands.to_json(), "display": display, "window": is_window}
        if reach:
            row["desktop"], row["network"] = reach
        return row

    async def obey(request: Request[DeskArguments]) -> DeskResult:
        return await commands.execute(command_from_args(request.args), is_relayed=True)

    async def invitations(_request: Request[NoFields]) -> InvitationTexts:
        return {"invitations": unused()}

    async def chat(_request: Request[NoFields]) -> ChatLines:
        return {"lines": [*commands.desktop.chat.lines]}

    async def attend(_request: Request[NoFields]) -> NoFields:
        commands.attention.renew()
        return {}

    async def device(request: Request[DeviceOffer]) -> NoFields:
        commands.offer_device(request.args)
        return {}

    async def film(request: Request[NoFields]) -> NoFields:
        await commands.desktop.serve_owner(lambda data: request.progress({"data": b64encode(data).decode()}))
        return {}

    control = ControlServer(home.path, folder=path)
    control.register(DESCRIBE, describe)
    control.register(OBEY, obey)
    control.register(INVITATIONS, invitations)
    control.register(CHAT, chat)
    control.register(ATTEND, attend)
    control.register(DEVICE, device)
    control.register(FILM, film)
    await control.serve(task_status=task_status)
