"""A listener that cannot start names its address and the setting that chooses it."""

import socket
from pathlib import Path

import pytest
import trio

from node.exits import UnavailableError
from node.net.endpoints import listen_on
from node.net.loopback import Loopback
from node.tor.transport import OnionTransport


@pytest.mark.parametrize("is_tor", [False, True])
async def test_port_in_use_is_named_with_its_setting(is_tor: bool) -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        transport = OnionTransport(None, bytes(32), ("127.0.0.1", port)) if is_tor else Loopback(port)
        with pytest.raises(UnavailableError) as refusal:
            await transport.listen(None, task_status=trio.TASK_STATUS_IGNORED)
    assert str(refusal.value) == (
        f"cannot listen on 127.0.0.1:{port} (Address already in use): "
        "stop the program that uses it, or change network.listen"
    )


async def test_other_refusal_blames_no_program(tmp_path_factory) -> None:
    path = Path(tmp_path_factory.mktemp("l"), "gone", "s")
    with pytest.raises(UnavailableError) as refusal:
        await listen_on(path, "a.setting")
    assert str(refusal.value) == f"cannot listen on unix:{path} (No such file or directory): change a.setting"
