"""X display authorisation: our cookie lookup compared with libXau's, and the errors for a refused display."""

import ctypes
import os
import socket
from contextlib import closing
from pathlib import Path

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from node.virtual_desktops.x_server import x_server
from pipeline.child import child
from pipeline.sources.x11.display import (
    COOKIE,
    FAMILY_LOCAL,
    FAMILY_WILD,
    AuthEntry,
    NoDisplayError,
    cookie,
    entries,
    open_display,
)
from tests.reservations import free_display

HOST = socket.gethostname().encode()
drawn = st.builds(
    AuthEntry,
    st.sampled_from([0, FAMILY_LOCAL, FAMILY_LOCAL, FAMILY_WILD]),
    st.sampled_from([HOST, HOST, b"", b"former-name", HOST[:-1]]),
    st.sampled_from([b"", b"0", b"1", b"10"]),
    st.sampled_from([COOKIE, COOKIE, COOKIE, b"XDM-AUTHORIZATION-1"]),
    st.binary(min_size=16, max_size=16),
)


class Xauth(ctypes.Structure):
    """Source: X11/Xauth.h."""

    _fields_ = [  # type: ignore[mutable-override]
        ("family", ctypes.c_ushort),
        ("address_length", ctypes.c_ushort),
        ("address", ctypes.c_void_p),
        ("number_length", ctypes.c_ushort),
        ("number", ctypes.c_void_p),
        ("name_length", ctypes.c_ushort),
        ("name", ctypes.c_void_p),
        ("data_length", ctypes.c_ushort),
        ("data", ctypes.c_void_p),
    ]


def of_libxau(number: bytes) -> bytes | None:
    """Return the cookie that libXau gives libxcb for a local display. It reads the file named by XAUTHORITY."""
    library = ctypes.CDLL("libXau.so.6")
    best = library.XauGetBestAuthByAddr
    best.restype = ctypes.POINTER(Xauth)
    names, lengths = (ctypes.c_char_p * 1)(COOKIE), (ctypes.c_int * 1)(len(COOKIE))
    entry = best(FAMILY_LOCAL, len(HOST), HOST, len(number), number, 1, names, lengths)
    if not entry:
        return None
    data = ctypes.string_at(entry.contents.data, entry.contents.data_length)
    library.XauDisposeAuth(entry)
    return data


@pytest.mark.component
@given(st.lists(drawn, max_size=5), st.sampled_from([b"0", b"1", b"10", b"7"]), st.integers(0, 60))
def test_cookie_lookup_matches_libxau(known: list[AuthEntry], number: bytes, cut: int) -> None:
    data = b"".join(entry.pack() for entry in known)
    data = data[: max(0, len(data) - cut)] if cut > 30 else data
    file = Path(f"/tmp/lucid-test-xauthority-{os.getpid()}")
    file.write_bytes(data)
    with pytest.MonkeyPatch.context() as patched:
        patched.setenv("XAUTHORITY", str(file))
        try:
            assert cookie(list(entries(data)), HOST, number) == of_libxau(number)
        finally:
            file.unlink()


def test_authority_file_round_trips() -> None:
    known = [
        AuthEntry(FAMILY_LOCAL, HOST, b"0", COOKIE, b"k" * 16),
        AuthEntry(FAMILY_WILD, b"", b"", COOKIE, b"w" * 16),
    ]
    data = b"".join(entry.pack() for entry in known)
    assert data[:2] == b"\x01\x00"
    assert list(entries(data)) == known
    assert list(entries(data[:-1])) == known[:1]


@pytest.mark.parametrize("name", ["desk.example:0", "192.168.1.7:0", "tcp/desk:0", "0", "", ":x", "/tmp/x:0"])
def test_remote_display_is_rejected(name: str) -> None:
    with pytest.raises(NoDisplayError, match="is not a display on this machine"):
        open_display(name)


async def _opened(monkeypatch: pytest.MonkeyPatch, path: Path, door: list[AuthEntry], known: list[AuthEntry]) -> None:
    """Start an X server that accepts the entries in `door`, and connect with the entries in `known`."""
    server, ours = path / "server", path / "ours"
    server.write_bytes(b"".join(entry.pack() for entry in door))
    ours.write_bytes(b"".join(entry.pack() for entry in known))
    monkeypatch.setenv("XAUTHORITY", str(ours))
    reading, writing = os.pipe()
    command = ["Xvfb", "-screen", "0", "64x64x24", "-nolisten", "tcp", "-auth", str(server), "-displayfd", str(writing)]
    async with trio.lowlevel.FdStream(reading) as numbers, child(command, pass_fds=(writing,)):
        os.close(writing)
        number = (await numbers.receive_some(32)).strip()
        ours.write_bytes(b"".join(entry._replace(number=entry.number and number).pack() for entry in known))
        connection = await trio.to_thread.run_sync(open_display, f":{number.decode()}")
        assert connection.screen().width_in_pixels == 64
        connection.close()


KEY = b"0123456789abcdef"
FORMER = AuthEntry(FAMILY_LOCAL, b"former-name", b"N", COOKIE, KEY)


@pytest.mark.component
@pytest.mark.parametrize(
    "known",
    [
        [FORMER, AuthEntry(FAMILY_WILD, b"", b"N", COOKIE, KEY)],
        [AuthEntry(FAMILY_WILD, b"", b"", COOKIE, KEY)],
        [AuthEntry(FAMILY_LOCAL, HOST, b"", COOKIE, KEY)],
        [AuthEntry(FAMILY_LOCAL, HOST, b"N", COOKIE, KEY), AuthEntry(FAMILY_LOCAL, HOST, b"N", COOKIE, b"stale" * 3)],
    ],
    ids=["a renamed host", "any display of any host", "any display of this host", "a stale key behind"],
)
async def test_display_opens_with_any_cookie_that_other_clients_accept(
    known: list[AuthEntry], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    await _opened(monkeypatch, tmp_path, known, known)


@pytest.mark.component
async def test_cookie_under_former_host_name_is_reported(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    with pytest.raises(
        NoDisplayError, match=r"under this machine's former name former-name; log in again, or type xauth add"
    ):
        await _opened(monkeypatch, tmp_path, [FORMER], [FORMER])


@pytest.mark.component
async def test_connection_survives_one_to_a_server_with_other_opcodes():
    command = ["Xvfb", "-screen", "0", "64x64x24"]
    async with x_server(command, "xvfb") as usual, x_server([*command, "-extension", "MIT-SHM"], "xvfb") as reduced:
        with closing(open_display(usual)) as first, closing(open_display(reduced)) as second:
            opcodes = [connection.query_extension("XFIXES").major_opcode for connection in (first, second)]
            assert opcodes[0] != opcodes[1]
            assert [connection.display.get_extension_major("XFIXES") for connection in (first, second)] == opcodes


def test_failed_connection_leaves_no_socket_open(monkeypatch):
    display, sockets = f":{free_display()}", []

    def refuse(connection, _address):
        sockets.append(connection)
        raise ConnectionRefusedError

    monkeypatch.setattr(socket.socket, "connect", refuse)
    with pytest.raises(NoDisplayError):
        open_display(display)
    assert {connection.fileno() for connection in sockets} == {-1}
