"""The guest's viewer is served to the guest's browser, but not to other sites that know the port."""

import pytest
import trio
from trio_websocket import ConnectionClosed, wrap_client_stream

from node.exits import CheckFailedError, UnavailableError, UsageError
from node.sharing.guest.viewer import Visit
from node.sharing.invitation import read
from tests.node.sharing.served_viewer import INVITATION, visit
from tests.system.waiting import PATIENCE_S


async def http_get(one: Visit, target: str, **headers: str) -> str:
    port = int(one.url.split("/")[2].partition(":")[2])
    lines = {"host": f"127.0.0.1:{port}", "connection": "close", **headers}
    head = "".join(f"{name}: {value}\r\n" for name, value in lines.items())
    stream = await trio.open_tcp_stream("127.0.0.1", port)
    answer = b""
    async with stream:
        await stream.send_all(f"GET {target} HTTP/1.1\r\n{head}\r\n".encode())
        async for part in stream:
            answer += part
    return answer.decode()


async def test_viewer_is_served_with_token() -> None:
    async with visit() as one:
        path = "/" + one.url.split("/", 3)[3]
        page = await http_get(one, path)
        assert page.startswith("HTTP/1.1 200")
        assert "default-src 'none'; script-src 'sha256-" in page
        assert "frame-ancestors 'none'" in page
        assert "<canvas" in page
        assert "VideoDecoder" in page
        assert (await http_get(one, f"{path}secrets")).startswith("HTTP/1.1 404")


@pytest.mark.parametrize(
    "headers",
    [{"host": "evil.example"}, {"origin": "http://evil.example"}, {"origin": "null"}, {"host": "localhost:1"}],
)
async def test_foreign_origin_or_wrong_token_is_forbidden(headers: dict[str, str]) -> None:
    async with visit() as one:
        assert (await http_get(one, "/" + one.url.split("/", 3)[3], **headers)).startswith("HTTP/1.1 403")
        assert (await http_get(one, "/guessed/")).startswith("HTTP/1.1 403")
        assert (await http_get(one, "/")).startswith("HTTP/1.1 403")
        assert (await http_get(one, "/guessed/desk", upgrade="websocket")).startswith("HTTP/1.1 403")


@pytest.mark.parametrize(
    ("error", "ends"), [(CheckFailedError("your own desktop"), True), (UnavailableError("nobody answers"), False)]
)
async def test_viewer_receives_error_and_retries_only_if_temporary(error: Exception, ends: bool) -> None:
    async with visit(error) as one:
        _, _, host, path = one.url.split("/", 3)
        port = int(host.partition(":")[2])
        with trio.fail_after(PATIENCE_S):
            stream = await trio.open_tcp_stream("127.0.0.1", port)
            async with stream, trio.open_nursery() as nursery:
                page = await wrap_client_stream(nursery, stream, host, f"/{path}desk")
                if ends:
                    assert await page.get_message() == b'N"your own desktop"'
                    await one.ended.wait()
                else:
                    with pytest.raises(ConnectionClosed) as closed:
                        await page.get_message()
                    assert closed.value.reason is not None
                    assert (closed.value.reason.code, closed.value.reason.reason) == (1013, "nobody answers")
        assert one.refusal == ("your own desktop" if ends else "")


async def test_unreachable_desktop_is_reported_once_in_the_terminal() -> None:
    printed = list[str]()
    async with visit(UnavailableError("the dial failed"), printed.append) as one:
        _, _, address, path = one.url.split("/", 3)
        for _ in range(2):
            with trio.fail_after(PATIENCE_S):
                stream = await trio.open_tcp_stream("127.0.0.1", int(address.partition(":")[2]))
                async with stream, trio.open_nursery() as nursery:
                    page = await wrap_client_stream(nursery, stream, address, f"/{path}desk")
                    with pytest.raises(ConnectionClosed):
                        await page.get_message()
    (line,) = printed
    assert "the dial failed" in line
    assert "the same network" in line


def test_invitation_survives_case_changes_wrapping_and_quoting() -> None:
    text = INVITATION.text()
    assert text == text.lower()
    for one in (text, text.upper(), f"  {text}\r\n", f"> {text[:70]}\r\n> {text[70:]}\n"):
        assert read(one) == INVITATION
    for wrong in ("", "hello", text[:-9], text + "a", text.replace(":", ""), text * 100):
        with pytest.raises(UsageError, match="lucid-node share"):
            read(wrong)
