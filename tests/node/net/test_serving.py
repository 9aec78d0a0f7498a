"""A failure while accepting or serving one connection affects only that connection."""

import errno
import io
import logging

import pytest
import trio
import trio.testing

from node.runtime.log import EventLog, ListenerLog
from node.runtime.serving import ConnectionServer


class ExhaustedListener(trio.abc.Listener[trio.SocketStream]):
    """A listener whose first accept fails because the process is out of file descriptors."""

    def __init__(self, listener: trio.SocketListener) -> None:
        self.listener, self.tries = listener, 0

    async def accept(self) -> trio.SocketStream:
        self.tries += 1
        if self.tries == 1:
            raise OSError(errno.EMFILE, "Too many open files")
        return await self.listener.accept()

    async def aclose(self) -> None:
        await self.listener.aclose()


async def test_failure_in_one_connection_stops_neither_others_nor_server(
    autojump_clock: trio.testing.MockClock,
) -> None:
    inner = trio.socket.socket()
    await inner.bind(("127.0.0.1", 0))
    inner.listen(8)
    port = inner.getsockname()[1]
    log = io.StringIO()
    serving = ConnectionServer(EventLog(out=log), 2)

    async def echo(stream: trio.SocketStream) -> None:
        data = await stream.receive_some(16)
        if data == b"bad":
            raise LookupError("nobody foresaw it")
        await stream.send_all(data)

    async with trio.open_nursery() as nursery:
        await nursery.start(serving.run, ExhaustedListener(trio.SocketListener(inner)), echo)
        said = []
        for word in (b"good", b"bad", b"again"):
            stream = await trio.open_tcp_stream("127.0.0.1", port)
            async with stream:
                await stream.send_all(word)
                said.append(await stream.receive_some(16))
        nursery.cancel_scope.cancel()
    assert said == [b"good", b"", b"again"]
    assert serving.failures == 1
    assert log.getvalue().count("LookupError") == 1


def test_descriptor_exhaustion_is_logged_once_a_minute(monkeypatch: pytest.MonkeyPatch) -> None:
    said, now = io.StringIO(), [0.0]
    monkeypatch.setattr("time.monotonic", lambda: now[0])
    ListenerLog(EventLog(out=said)).install()
    speaker = logging.getLogger("trio.serve_listeners")
    try:
        for now[0] in (0.0, 0.1, 59.9, 60.0, 61.0):
            speaker.error("accept returned %s", "EMFILE", exc_info=True)
    finally:
        speaker.handlers, speaker.propagate = [], True
    assert [line.split("  ")[0][24:] for line in said.getvalue().splitlines()] == ["error"] * 2
    assert said.getvalue().count("Traceback") == 0
