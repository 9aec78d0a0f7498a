"""The control client against a fake control port: reply ordering, command injection and error reporting."""

import getpass
import grp
import os
import socket
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
import trio
import trio.testing

from node.runtime.nursery import bare_nursery
from node.tor.control import (
    COLLISION,
    TorClosedError,
    TorCommandError,
    TorUnreachableError,
    TorUnresponsiveError,
    open_control,
)
from node.tor.interface import ExternalOnion, TorLimits, TorState
from node.tor.onion import onion_of, reader_key
from node.tor.supervisor import open_tor
from node.tor.wire import ControlProtocolError
from tests.node.tor.faketor import FakeTor, fake_tor
from tests.system.waiting import PATIENCE_S

SEED = bytes(32)


@pytest.fixture
def folder() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="ct") as directory:  # socket paths are limited to 107 bytes
        yield Path(directory)


async def test_authenticates_and_matches_concurrent_replies_to_commands(folder: Path) -> None:
    async with fake_tor(folder) as tor, open_control(tor.control) as control, trio.open_nursery() as nursery:
        tor.answer = lambda line: f"250-{line.split()[1]}=<{line.split()[1]}>\r\n250 OK\r\n".encode()
        answers: dict[str, str] = {}

        async def ask(key: str) -> None:
            answers[key] = await control.info(key)

        for number in range(50):
            nursery.start_soon(ask, f"k{number}")
        await trio.testing.wait_all_tasks_blocked()
    assert answers == {f"k{number}": f"<k{number}>" for number in range(50)}


async def test_cancelled_command_does_not_shift_later_replies(folder: Path) -> None:
    async with fake_tor(folder) as tor, open_control(tor.control) as control:
        tor.answer = lambda line: None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(control.info, "a")
            await trio.testing.wait_all_tasks_blocked()
            while tor.lines[-1] != "GETINFO a":
                await tor.line_received.wait()
            nursery.cancel_scope.cancel()
        tor.answer = lambda line: b"250-a=1\r\n250 OK\r\n250-b=2\r\n250 OK\r\n"
        assert await control.info("b") == "2"


async def test_command_injection_is_rejected_before_sending(folder: Path) -> None:
    async with fake_tor(folder) as tor, open_control(tor.control) as control:
        before = list(tor.lines)
        for bad in ("GETINFO x\r\nSIGNAL HALT", "SIGNAL\nHALT", "a\0b"):
            with pytest.raises(ValueError, match="not contain a line break"):
                await control.command(bad)
        with pytest.raises(ValueError, match="space, comma or quote"):
            await control.add_onion(SEED, {80: Path("/tmp/x y")})
        assert tor.lines == before


async def test_events_reach_all_listeners_and_full_channel_drops_newest(folder: Path) -> None:
    async with fake_tor(folder) as tor, open_control(tor.control) as control:
        async with control.events("HS_DESC", "STATUS_CLIENT") as both, control.events("HS_DESC", most=1) as one:
            assert [line for line in tor.lines if "SETEVENTS" in line] == ["SETEVENTS HS_DESC STATUS_CLIENT"]
            await tor.send(b"650 HS_DESC UPLOADED a\r\n650 STATUS_CLIENT NOTICE x\r\n650 HS_DESC UPLOADED b\r\n")
            await control.command("GETINFO version")
            assert [both.receive_nowait().words[-1] for _ in range(3)] == ["a", "x", "b"]
            assert one.receive_nowait().text == "UPLOADED a"
            with pytest.raises(trio.WouldBlock):
                one.receive_nowait()
            await tor.hang_up()
            assert [event async for event in both] == []
        assert "control connection" in await control.wait_closed()


async def test_tor_exit_raises_unwrapped_error_in_callers(folder: Path) -> None:
    async with fake_tor(folder) as tor:
        tor.answer = lambda line: None
        with pytest.raises(TorClosedError):
            async with open_control(tor.control) as control, bare_nursery() as nursery:
                nursery.start_soon(tor_dies, tor)
                await control.info("version")
        with pytest.raises(KeyError, match="mine"):
            async with open_control(tor.control):
                raise KeyError("mine")


async def tor_dies(tor: FakeTor) -> None:
    while not tor.lines[-1].startswith("GETINFO"):
        await tor.line_received.wait()
    await tor.hang_up()


async def test_unsolicited_reply_closes_connection(folder: Path) -> None:
    async with fake_tor(folder) as tor, open_control(tor.control) as control:
        await tor.send(b"250 nobody asked\r\n")
        assert "unsolicited reply" in await control.wait_closed()
        with pytest.raises(TorClosedError):
            await control.version()


async def test_unresponsive_tor_raises_its_own_error(folder: Path) -> None:
    async with fake_tor(folder) as tor, open_control(tor.control) as control:
        tor.answer = lambda line: None
        control._answer_s = 0.01  # only now, because a busy machine takes longer to authenticate
        with pytest.raises(TorUnresponsiveError, match="GETINFO within"):
            await control.info("version")


async def test_connecting_to_port_with_full_backlog_times_out() -> None:
    """A frozen tor behaves like this once its listen backlog is full."""
    with socket.create_server(("127.0.0.1", 0), backlog=0) as port, ExitStack() as waiting:
        address = port.getsockname()
        with suppress(TimeoutError):
            while True:
                waiting.enter_context(socket.create_connection(address, timeout=0.2))
        with trio.fail_after(PATIENCE_S), pytest.raises(TorUnreachableError, match="connection timed out"):
            async with open_control(address, answer_s=0.1):
                pass
        mode = ExternalOnion(onion_of(SEED), Path("/nonexistent"), 80, address)
        async with open_tor(mode, TorLimits(answer_s=0.1)) as tor:
            status = tor.status()
            with trio.fail_after(PATIENCE_S):
                while status.state is not TorState.DOWN:
                    status = await tor.changed(status)
            assert "connection timed out" in status.reason


async def test_add_onion_omits_proof_of_work_if_unsupported(folder: Path) -> None:
    onion, reader = onion_of(SEED), reader_key(SEED)
    async with fake_tor(folder) as tor, open_control(tor.control) as control:

        def old_tor(line: str) -> bytes:
            if "PoW" in line:
                return b"512 Unrecognized argument\r\n"
            return f"250-ServiceID={onion}\r\n250 OK\r\n".encode()

        tor.answer = old_tor
        target = folder / "b"
        assert await control.add_onion(SEED, {80: target, 81: ("::1", 9)}, readers=[reader], streams_max=4) == onion
        assert await control.add_onion(SEED, {80: target}) == onion
        asked = [line.split(" ", 2)[2] for line in tor.lines if line.startswith("ADD_ONION")]
        plain = f"Flags=DiscardPK,V3Auth,MaxStreamsCloseCircuit MaxStreams=4 Port=80,unix:{target} Port=81,[::1]:9"
        plain += f" ClientAuthV3={reader}"
        assert asked == [
            f"{plain} PoWDefensesEnabled=1 PoWQueueRate=20 PoWQueueBurst=100",
            plain,
            f"Flags=DiscardPK Port=80,unix:{target}",
        ]


async def test_collision_is_not_retried_without_proof_of_work(folder: Path) -> None:
    async with fake_tor(folder) as tor, open_control(tor.control) as control:
        tor.answer = lambda line: b"550 Onion address collision\r\n"
        with pytest.raises(TorCommandError) as refused:
            await control.add_onion(SEED, {80: folder / "b"})
        assert refused.value.code == COLLISION
        assert sum(line.startswith("ADD_ONION") for line in tor.lines) == 1
        assert "PrivateKey" not in str(refused.value)
        assert "ED25519" not in str(refused.value)
        tor.answer = lambda line: f"250-ServiceID={onion_of(bytes([1] * 32))}\r\n250 OK\r\n".encode()
        with pytest.raises(ControlProtocolError, match="but the key belongs to"):
            await control.add_onion(SEED, {80: folder / "b"})


async def test_unreachable_control_port_error_names_port_and_fix(folder: Path) -> None:
    with pytest.raises(TorUnreachableError, match=f"unix:{folder}/control.*ControlSocket"):
        async with open_control(folder / "control"):
            pass
    with pytest.raises(TorUnreachableError, match=r"127\.0\.0\.1:1 .*ControlPort"):
        async with open_control(("127.0.0.1", 1)):
            pass


async def test_authentication_error_names_method_path_and_fix(folder: Path) -> None:
    async with fake_tor(folder) as tor:
        tor.methods = "HASHEDPASSWORD"
        with pytest.raises(
            TorUnreachableError, match=r"offers HASHEDPASSWORD for authentication.*CookieAuthentication 1"
        ):
            async with open_control(tor.control):
                pass
        tor.methods = "COOKIE,SAFECOOKIE"
        tor.known_cookie = bytes(32)
        with pytest.raises(TorUnreachableError, match=f"does not know the cookie in {tor.cookie}"):
            async with open_control(tor.control):
                pass
        assert not any(line.startswith("AUTHENTICATE") for line in tor.lines)
        tor.cookie.unlink()
        with pytest.raises(
            TorUnreachableError, match=f"cannot read {tor.cookie}, the SAFECOOKIE of tor at unix:{tor.control}"
        ):
            async with open_control(tor.control):
                pass
        tor.methods = "NULL"
        async with open_control(tor.control) as control:
            assert (await control.command("GETINFO x")).ok


async def test_permission_error_names_the_required_group(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    group = grp.getgrgid(os.stat(folder).st_gid).gr_name

    async def refuse(_path: Path) -> trio.SocketStream:
        raise PermissionError(13, "Permission denied")

    async with fake_tor(folder) as tor:
        monkeypatch.setattr(Path, "read_bytes", lambda _: (_ for _ in ()).throw(PermissionError(13, "denied")))
        with pytest.raises(
            TorUnreachableError, match=f"read the SAFECOOKIE.*{tor.cookie}.*adduser {getpass.getuser()} {group}"
        ):
            async with open_control(tor.control):
                pass
        monkeypatch.setattr(trio, "open_unix_socket", refuse)
        with pytest.raises(TorUnreachableError, match=f"open the control socket {tor.control}.*group {group}"):
            async with open_control(tor.control):
                pass
