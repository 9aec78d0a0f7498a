"""The HTTP client connects only via SOCKS or to loopback, ignores proxy variables and rejects partial responses."""

import socket
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, nullcontext, suppress
from pathlib import Path

import pytest

from node.tor import http
from node.tor.http import HttpClient, HttpError, UntrustedCertificateError
from node.tor.socks import DialFailedError
from tests.node.backup.fake_s3 import FakeS3, Reply, fake_s3
from tests.node.backup.servers import socks_to
from tests.node.tor.certificates import server_context

pytestmark = pytest.mark.component


@pytest.fixture
def server() -> Iterator[FakeS3]:
    with fake_s3() as fake:
        fake.intercept = lambda _request: Reply(200, b"body", {"set-cookie": "who=1"})
        yield fake


@pytest.fixture
def short() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="sk") as folder:
        yield Path(folder)


def test_all_hosts_are_passed_to_socks_port_by_name(server: FakeS3, short: Path) -> None:
    hosts = ["storage.example", "localhost", "127.0.0.1"]
    with socks_to(server.port, short) as (socks, asked), closing(HttpClient(socks, "test", 60)) as client:
        for host in hosts * 2:
            assert client.request("GET", f"http://{host}/a?b=c", {}, max_bytes=4).body == b"body"
    assert asked == hosts, "one connection for each host, used again"
    assert server.requests[3][:3] == ("GET", "/a?b=c", {"host": "storage.example", "accept-encoding": "identity"})


def test_without_socks_only_loopback_is_allowed_and_no_dns_is_used(
    server: FakeS3, monkeypatch: pytest.MonkeyPatch
) -> None:
    resolved, resolve = list[str](), socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda host, *more: resolved.append(host) or resolve(host, *more))
    with closing(HttpClient(None, "test", 60)) as client:
        assert client.request("GET", f"http://localhost:{server.port}", {}, max_bytes=4).status == 200
        with pytest.raises(HttpError, match="only be reached through tor") as caught:
            client.request("GET", f"http://127.1:{server.port}/", {}, max_bytes=4)  # needs a resolver
    assert (resolved, caught.value.retry) == (["127.0.0.1"], False)


def test_proxy_variables_are_ignored_and_redirects_are_not_followed(
    server: FakeS3, monkeypatch: pytest.MonkeyPatch
) -> None:
    with fake_s3() as other, closing(HttpClient(None, "test", 60)) as client:
        for name in ("http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"):
            monkeypatch.setenv(name, f"http://127.0.0.1:{other.port}")
        for name in ("no_proxy", "NO_PROXY"):
            monkeypatch.delenv(name, raising=False)
        server.script = [Reply(302, b"", {"location": other.url})]
        assert client.request("GET", server.url, {}, max_bytes=4).status == 302
        assert other.requests == []


def test_truncated_or_oversized_response_is_an_error(server: FakeS3) -> None:
    with closing(HttpClient(None, "test", 60)) as client:
        server.script = [Reply(200, b"bo", {"content-length": "4"})]
        with pytest.raises(HttpError, match="without sending complete message body"):
            client.request("GET", server.url, {}, max_bytes=4)
        with pytest.raises(HttpError, match="larger than 3 bytes"):
            client.request("GET", server.url, {}, max_bytes=3)
        assert client.request("GET", server.url, {}, max_bytes=4).body == b"body"


def test_tls_verifies_issuer_and_host_name(short: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    tls = server_context(short / "pem", "storage.example")
    with fake_s3(tls) as server, socks_to(server.port, short) as (socks, _):
        server.intercept = lambda request: Reply(200, request.body)
        with closing(HttpClient(socks, "test", 60)) as client, pytest.raises(UntrustedCertificateError, match="self"):
            client.request("GET", "https://storage.example/", {}, max_bytes=0)
        monkeypatch.setenv("SSL_CERT_FILE", str(short / "pem"))
        with closing(HttpClient(socks, "test", 60)) as client:
            data = bytes(range(256)) * 4_000
            assert client.request("PUT", "https://storage.example/", {}, data, max_bytes=len(data)).body == data
            with pytest.raises(UntrustedCertificateError, match="mismatch"):
                client.request("GET", "https://other.example/", {}, max_bytes=0)


@pytest.mark.parametrize(("length", "is_whole"), [(b"", True), (b"content-length: 5\r\n", False)])
def test_server_may_close_without_ending_tls(short: Path, monkeypatch: pytest.MonkeyPatch, length, is_whole) -> None:
    """That ends a body without a length, and cuts one that is shorter than announced."""
    tls, (ours, theirs) = server_context(short / "pem", "time.example"), socket.socketpair()
    monkeypatch.setenv("SSL_CERT_FILE", str(short / "pem"))
    monkeypatch.setattr(http, "plain_socket", lambda *_: ours)

    def respond() -> None:
        with tls.wrap_socket(theirs, server_side=True) as secured:
            secured.recv(4096)
            secured.sendall(b"HTTP/1.0 200 OK\r\n" + length + b"\r\nbody")

    with ThreadPoolExecutor() as threads, closing(HttpClient(short, "test", 60)) as client:
        threads.submit(respond)
        with nullcontext() if is_whole else pytest.raises(HttpError):
            assert client.request("GET", "https://time.example/", {}, max_bytes=5).body == b"body"


@pytest.mark.parametrize("step", ["dial", "tls", "upload", "response"])
def test_circuit_is_kept_until_it_is_silent(server: FakeS3, monkeypatch: pytest.MonkeyPatch, step: str) -> None:
    labels = list[str]()

    def dial(_socks: Path, host: str, _port: int, label: str, silence_s: float) -> socket.socket:
        labels.append(label)
        if host != "silent.example":
            return socket.create_connection(("127.0.0.1", server.port), silence_s)
        if step == "dial":
            raise DialFailedError(host, "timed out", code=None, retry=True)
        ours, theirs = socket.socketpair()
        stack.enter_context(theirs)
        ours.settimeout(0.01)
        return ours

    monkeypatch.setattr(http, "plain_socket", dial)
    with ExitStack() as stack:
        first, second, other = (stack.enter_context(closing(HttpClient(Path(), name, 60))) for name in "aab")
        first.request("GET", "http://storage.example", {}, max_bytes=4)
        url = "https://silent.example" if step == "tls" else "http://silent.example"
        with pytest.raises(HttpError, match="timed out"):
            second.request("PUT", url, {}, bytes(8 << 20 if step == "upload" else 0), max_bytes=4)
        for client in (first, second, other):  # the first has an idle connection on the silent circuit
            client.request("GET", "http://storage.example", {}, max_bytes=4)
    assert [labels.index(label) for label in labels] == [0, 0, 2, 2, 4]


BLOCK_PAGE = Reply(403, b"<html>blocked</html>", {"content-type": "text/html"})
CUT = Reply(200, b"bo", {"content-length": "4"})


@pytest.fixture
def labels(server: FakeS3, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The circuit label of each dial. Every host leads to the server."""
    dialled = list[str]()

    def dial(_socks: Path, _host: str, _port: int, label: str, _silence_s: float) -> socket.socket:
        dialled.append(label)
        return socket.create_connection(("127.0.0.1", server.port))

    monkeypatch.setattr(http, "plain_socket", dial)
    return dialled


@pytest.mark.parametrize(
    ("host", "method", "reply", "requests"),
    [
        ("a.example", "POST", BLOCK_PAGE, 3),
        ("a.example", "POST", Reply(403, b"<Error/>", {"content-type": "application/xml"}), 1),
        ("a.example", "POST", Reply(403, b"wait", {"content-type": "text/plain", "retry-after": "9"}), 1),
        ("a.example", "GET", CUT, 3),
        ("a.example", "POST", CUT, 1),
        ("a.onion", "GET", CUT, 1),
        ("a.onion", "GET", BLOCK_PAGE, 1),
    ],
)
def test_request_is_repeated_on_new_circuits_only_if_that_is_safe_and_can_help(
    server: FakeS3, labels: list[str], host: str, method: str, reply: Reply, requests: int
) -> None:
    server.intercept = lambda _request: reply
    with closing(HttpClient(Path(), "test", 600)) as client, suppress(HttpError):
        client.request(method, f"http://{host}", {}, max_bytes=8)
    assert len(server.requests) == len(set(labels)) == requests


def test_no_circuit_is_tried_after_the_timeout(server: FakeS3, labels: list[str]) -> None:
    server.script = [BLOCK_PAGE, CUT]
    with closing(HttpClient(Path(), "test", -1)) as client:
        assert client.request("GET", "http://a.example", {}, max_bytes=4).is_blocked
        with pytest.raises(HttpError, match="was cut"):
            client.request("GET", "http://a.example", {}, max_bytes=4)
    assert len(labels) == 2


def test_rate_limit_is_left_to_the_caller_who_then_gets_a_new_circuit(server: FakeS3, labels: list[str]) -> None:
    server.script = [Reply(429)]
    with closing(HttpClient(Path(), "test", 600)) as client:
        statuses = [client.request("GET", "http://a.example", {}, max_bytes=4).status for _ in range(3)]
    assert (statuses, len(labels), len(set(labels))) == ([429, 200, 200], 2, 2)
