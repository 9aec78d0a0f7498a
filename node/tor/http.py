"""The HTTP client for S3, webhooks, updates and TRON: through tor's SOCKS port, or to this machine only.

It is httpcore, the transport below httpx, with our own way to open connections. httpx's SOCKS support cannot reach a
SOCKS port that is a Unix socket, and it would hide tor's error codes. At this level there are no proxy variables, no
cookies, no content decoding and no automatic redirects. No name is resolved here: tor resolves it.
"""

import secrets
import select
import socket
import ssl
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from functools import lru_cache
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

import httpcore
import trio

from consensus.errors import LucidError
from node.net.endpoints import Endpoint
from node.tor.socks import DialFailedError, plain_socket

_LOOPBACK: Final = {"127.0.0.1": ("127.0.0.1",), "::1": ("::1",), "localhost": ("127.0.0.1", "::1")}
_DEFAULT_PORTS: Final = {"http": 80, "https": 443}
_LOADING: Final = threading.Lock()
_WRITE_BYTES: Final = 256 << 10
"""A TLS socket applies its timeout to all that one call sends."""
_CHECK_CANCELLED: Final = ContextVar[Callable[[], None]]("check_cancelled", default=lambda: None)
"""Raises in the thread of `fetch` once its task is cancelled, so that a slow server cannot keep the thread alive."""


class HttpError(LucidError):
    """A request got no complete response; `retry` is whether another attempt may succeed."""

    def __init__(self, message: str, *, retry: bool = True) -> None:
        super().__init__(message)
        self.retry = retry


class UntrustedCertificateError(HttpError):
    """The server's TLS certificate failed verification."""


class ResponseTooLargeError(HttpError):
    """The response's body exceeds the caller's limit."""


class HttpResponse(NamedTuple):
    """A complete response; header names are in lower case."""

    status: int
    headers: Mapping[str, str]
    body: bytes


class HttpStream(NamedTuple):
    """A response whose body is still arriving; header names are in lower case."""

    status: int
    headers: Mapping[str, str]
    body: Iterable[bytes]


def is_loopback(host: str) -> bool:
    """Return whether a URL's host name means this machine."""
    return host in _LOOPBACK


def host_header(scheme: str, host: str, port: int | None) -> str:
    """Format a host and port as in a URL, without the scheme's default port."""
    name = f"[{host}]" if ":" in host else host
    return name if port in {None, _DEFAULT_PORTS[scheme]} else f"{name}:{port}"


class HttpClient:
    """A thread-safe pool of HTTP/1.1 connections.

    With a SOCKS port every request goes through it, even one for a loopback address, so a remote server cannot direct
    us to a local service. Without one only loopback is reachable. Clients with different `isolation` share no circuit.
    A connection that was unused for `idle_s` is not used again. After a failed dial or `timeout_s` of silence, the
    next request with the same `isolation` takes a new circuit.
    """

    def __init__(self, socks: Endpoint | None, isolation: str, timeout_s: float, idle_s: float | None = None) -> None:
        self._pool = httpcore.ConnectionPool(
            ssl_context=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT),  # verifies the chain and the host name
            max_connections=None,
            keepalive_expiry=idle_s,
            network_backend=_Dialer(socks, isolation, timeout_s),
        )

    def close(self) -> None:
        """Close all connections."""
        self._pool.close()

    def request(
        self, method: str, url: str, headers: Mapping[str, str], body: bytes = b"", *, max_bytes: int
    ) -> HttpResponse:
        """Send a request and read the whole response. Raises HttpError, also for a body over `max_bytes`."""
        with self.stream(method, url, headers, body) as response:
            parts = list[bytes]()
            size = 0
            for part in response.body:
                parts.append(part)
                if (size := size + len(part)) > max_bytes:
                    raise ResponseTooLargeError(f"the response is larger than {max_bytes} bytes", retry=False)
        return HttpResponse(response.status, response.headers, b"".join(parts))

    async def fetch(
        self, method: str, url: str, headers: Mapping[str, str], body: bytes = b"", *, max_bytes: int
    ) -> HttpResponse:
        """Run `request` in a thread. Cancelling returns at once, and nothing more is sent."""

        def request() -> HttpResponse:
            _CHECK_CANCELLED.set(trio.from_thread.check_cancelled)
            return self.request(method, url, headers, body, max_bytes=max_bytes)

        # With a shared limiter, the abandoned requests to a dead server would delay those to other servers.
        return await trio.to_thread.run_sync(request, abandon_on_cancel=True, limiter=trio.CapacityLimiter(1))

    @contextmanager
    def stream(self, method: str, url: str, headers: Mapping[str, str], body: bytes = b"") -> Iterator[HttpStream]:
        """Send a request and yield the response as it arrives. Raises HttpError, also for a body that is cut short."""
        parts = urlsplit(url)
        host = parts.hostname or ""
        path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        if parts.scheme not in _DEFAULT_PORTS or not url.isascii():
            raise HttpError(f"{url} is not a valid http:// or https:// URL", retry=False)
        target = httpcore.URL(scheme=parts.scheme, host=host, port=parts.port, target=path)
        fields = {"host": host_header(parts.scheme, host, parts.port), "accept-encoding": "identity", **headers}
        content = body if body or method in {"PUT", "POST"} else None
        try:
            with self._pool.stream(method, target, headers=[*fields.items()], content=content) as response:
                received = {name.decode().lower(): value.decode("latin-1") for name, value in response.headers}
                yield HttpStream(response.status, received, response.iter_stream())
        except (httpcore.NetworkError, httpcore.RemoteProtocolError) as error:
            raise HttpError(str(error) or "the connection was closed") from error
        except httpcore.LocalProtocolError:
            # Its text quotes the offending header, which may hold a credential.
            raise HttpError("the request contains characters that HTTP does not allow", retry=False) from None


class _Circuit:
    """A SOCKS label, which stands for the circuit that tor keeps for it."""

    def __init__(self) -> None:
        self.label = secrets.token_hex(8)
        self.has_failed = False


class _CircuitChoice:
    """Keeps one circuit until it fails. tor itself attaches every retry to the same silent circuit."""

    def __init__(self) -> None:
        self._circuit = _Circuit()

    def current(self) -> _Circuit:
        if self._circuit.has_failed:
            self._circuit = _Circuit()
        return self._circuit


@lru_cache
def _choice_for(_isolation: str) -> _CircuitChoice:
    """Share a choice between clients, since a new circuit for each short-lived one would cost seconds."""
    return _CircuitChoice()


class _Dialer(httpcore.NetworkBackend):
    """The only place where this client opens a socket."""

    def __init__(self, socks: Endpoint | None, isolation: str, timeout_s: float) -> None:
        self._socks = socks
        self._choice = _choice_for(isolation)
        self._timeout_s = timeout_s

    def connect_tcp(self, host: str, port: int, *_: Any, **__: Any) -> httpcore.NetworkStream:
        if self._socks is not None:
            circuit = self._choice.current()
            try:
                return _SocketStream(plain_socket(self._socks, host, port, circuit.label, self._timeout_s), circuit)
            except DialFailedError as error:
                circuit.has_failed = True
                raise HttpError(str(error), retry=error.retry) from error
        if not is_loopback(host):
            raise HttpError(f"{host} is not on this machine and can only be reached through tor", retry=False)
        failure = None
        for address in _LOOPBACK[host]:
            try:
                connection = socket.create_connection((address, port), self._timeout_s)
            except OSError as error:
                failure = failure or error
                continue
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            return _SocketStream(connection, _Circuit())
        raise httpcore.ConnectError(str(failure)) from failure


class _SocketStream(httpcore.NetworkStream):
    """A connected socket, with its timeout already set, as httpcore uses it."""

    def __init__(self, connection: socket.socket, circuit: _Circuit) -> None:
        self._socket = connection
        self._circuit = circuit

    @contextmanager
    def _noting_silence(self) -> Iterator[None]:
        try:
            yield
        except TimeoutError:
            self._circuit.has_failed = True
            raise

    def read(self, max_bytes: int, timeout: float | None = None) -> bytes:
        del timeout
        _CHECK_CANCELLED.get()()
        try:
            with self._noting_silence():
                return self._socket.recv(max_bytes)
        except OSError as error:
            raise httpcore.ReadError(str(error)) from error

    def write(self, buffer: bytes, timeout: float | None = None) -> None:
        del timeout
        rest = memoryview(buffer)
        try:
            while rest:  # sendall would apply the timeout to the whole body, which takes minutes on a slow circuit
                _CHECK_CANCELLED.get()()
                with self._noting_silence():
                    rest = rest[self._socket.send(rest[:_WRITE_BYTES]) :]
        except TimeoutError as error:
            raise HttpError(str(error)) from error
        except OSError as error:  # httpcore then reads the response: a server may refuse before the body's end
            raise httpcore.WriteError(str(error)) from error

    def close(self) -> None:
        self._socket.close()

    def start_tls(
        self, ssl_context: ssl.SSLContext, server_hostname: str | None = None, timeout: float | None = None
    ) -> httpcore.NetworkStream:
        del timeout
        try:
            with _LOADING:
                if not ssl_context.cert_store_stats()["x509"]:
                    ssl_context.load_default_certs()  # only now: it is slow, and onions and loopback rarely use TLS
            with self._noting_silence():
                secured = ssl_context.wrap_socket(self._socket, server_hostname=server_hostname)
            return _SocketStream(secured, self._circuit)
        except ssl.SSLCertVerificationError as error:
            raise UntrustedCertificateError(error.verify_message, retry=False) from error
        except OSError as error:
            raise httpcore.ConnectError(str(error)) from error
        finally:
            self._socket.close()  # wrap_socket has detached it, unless that failed first

    def get_extra_info(self, info: str) -> Any:
        if info != "is_readable":
            return None
        if self._socket.fileno() < 0 or self._circuit.has_failed:  # the pool then discards this idle connection
            return True
        poller = select.poll()  # an idle connection that is readable has been closed by the server
        poller.register(self._socket, select.POLLIN)
        return bool(poller.poll(0))
