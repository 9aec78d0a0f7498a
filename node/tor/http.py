"""The HTTP client for S3, webhooks, updates and TRON: through tor's SOCKS port, or to this machine only.

It is httpcore, the transport below httpx, with our own way to open connections. httpx's SOCKS support cannot reach a
SOCKS port that is a Unix socket, and it would hide tor's error codes. At this level there are no proxy variables, no
cookies, no content decoding and no automatic redirects. No name is resolved here: tor resolves it.

This module decides when to change the circuit, and repeats at once what another exit may do better. Callers decide only
whether to wait for a server and try again.
"""

import secrets
import select
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from functools import lru_cache
from http import HTTPStatus
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

import httpcore
import trio

from consensus.errors import LucidError
from node.net.endpoints import Endpoint
from node.tor.onion import SUFFIX
from node.tor.socks import GENERAL_FAILURE, NAME_UNKNOWN, DialFailedError, has_exit_for, plain_socket

CIRCUITS_MAX: Final = 3
"""How many circuits one request tries, if it leaves Tor by an exit."""
BLOCKS_TOR: Final = "responds with HTTP 403 on each Tor circuit that was tried, so it may block Tor"
"""What to say about the server of a response that `is_blocked`."""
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


class _CircuitError(HttpError):
    """A failure that another exit may not have. `code` is the SOCKS reply code of a failed dial."""

    def __init__(self, message: str, *, is_sent: bool = False, code: int | None = None) -> None:
        super().__init__(message)
        self.is_sent = is_sent
        self.code = code


class HttpResponse(NamedTuple):
    """A complete response; header names are in lower case."""

    status: int
    headers: Mapping[str, str]
    body: bytes
    is_blocked: bool = False
    """Whether the response is a page with which a firewall turns an exit away. Its body may be incomplete."""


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
    A connection that was unused for `idle_s` is not used again. After a failed dial, `timeout_s` of silence or an
    exit that was turned away, the next request with the same `isolation` takes a new circuit.
    """

    def __init__(self, socks: Endpoint | None, isolation: str, timeout_s: float, idle_s: float | None = None) -> None:
        self._socks = socks
        self._choice = _choice_for(isolation)
        self._timeout_s = timeout_s
        self._pool = httpcore.ConnectionPool(
            ssl_context=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT),  # verifies the chain and the host name
            max_connections=None,
            keepalive_expiry=idle_s,
            network_backend=_Dialer(socks, self._choice, timeout_s),
        )

    def close(self) -> None:
        """Close all connections."""
        self._pool.close()

    def request(
        self,
        method: str,
        url: str,
        headers: Mapping[str, str],
        body: bytes = b"",
        *,
        max_bytes: int | None,
        is_repeatable: bool = False,
    ) -> HttpResponse:
        """Send a request and read the response, or only its head if `max_bytes` is None. Raises HttpError.

        Through an exit, up to CIRCUITS_MAX circuits are tried, but no further one after `timeout_s`. A request that the
        server may have carried out is sent again only if it is a GET or HEAD, or `is_repeatable`.
        """
        is_repeatable |= method in {"GET", "HEAD"}
        give_up_at = time.monotonic() + self._timeout_s
        circuits_left = CIRCUITS_MAX if _uses_exit(self._socks, urlsplit(url).hostname or "") else 1
        while True:
            circuit = self._choice.current()
            circuits_left -= 1
            try:
                response = self._exchange(method, url, headers, body, max_bytes)
            except (_CircuitError, UntrustedCertificateError) as error:  # an exit can present a certificate of its own
                circuit.has_failed = True
                is_unsafe = isinstance(error, _CircuitError) and error.is_sent and not is_repeatable
                if is_unsafe or not circuits_left or time.monotonic() > give_up_at:
                    self._raise_if_no_exit(url, error)
                    raise
            else:
                if response.is_blocked or response.status == HTTPStatus.TOO_MANY_REQUESTS:
                    circuit.has_failed = True  # servers count the requests of all users of an exit together
                if not response.is_blocked or not circuits_left or time.monotonic() > give_up_at:
                    return response
            _CHECK_CANCELLED.get()()

    def _exchange(
        self, method: str, url: str, headers: Mapping[str, str], body: bytes, max_bytes: int | None
    ) -> HttpResponse:
        with self.stream(method, url, headers, body) as response:
            is_blocked = _uses_exit(self._socks, urlsplit(url).hostname or "") and _is_block_page(response)
            data = bytearray()
            for part in () if max_bytes is None else response.body:
                data += part
                if len(data) > (max_bytes or 0):
                    if is_blocked:
                        break
                    raise ResponseTooLargeError(f"the response is larger than {max_bytes} bytes", retry=False)
        return HttpResponse(response.status, response.headers, bytes(data), is_blocked)

    def _raise_if_no_exit(self, url: str, error: HttpError) -> None:
        if self._socks is None or not isinstance(error, _CircuitError) or error.code != GENERAL_FAILURE:
            return
        parts = urlsplit(url)
        port = parts.port or _DEFAULT_PORTS[parts.scheme]
        if not has_exit_for(self._socks, port, self._choice.current().label):
            ports = "" if port in _DEFAULT_PORTS.values() else "port 443 or "
            why = f"no Tor exit allows connections to port {port}: use {ports}an onion address"
            raise HttpError(f"{parts.hostname} was not reached: {why}", retry=False) from error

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
            why = str(error) or "the connection was closed"
            if not _uses_exit(self._socks, host):
                raise HttpError(why) from error
            if isinstance(error, httpcore.ConnectError):
                cause = f"the TLS handshake with {host} failed ({why}), so it may block Tor or not offer HTTPS there"
                raise _CircuitError(cause) from error
            cause = f"the connection to {host} was cut by the server or by a Tor relay ({why.rstrip('.')})"
            raise _CircuitError(cause, is_sent=True) from error
        except httpcore.LocalProtocolError:
            # Its text quotes the offending header, which may hold a credential.
            raise HttpError("the request contains characters that HTTP does not allow", retry=False) from None


def _uses_exit(socks: Endpoint | None, host: str) -> bool:
    return socks is not None and not host.endswith(SUFFIX)


def _is_block_page(response: HttpStream) -> bool:
    """Return whether a response refuses the visitor. An API refuses a request in XML or JSON, or says when to retry."""
    is_page = response.headers.get("content-type", "").lower().startswith(("text/html", "text/plain"))
    return response.status == HTTPStatus.FORBIDDEN and is_page and "retry-after" not in response.headers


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

    def __init__(self, socks: Endpoint | None, choice: _CircuitChoice, timeout_s: float) -> None:
        self._socks = socks
        self._choice = choice
        self._timeout_s = timeout_s

    def connect_tcp(self, host: str, port: int, *_: Any, **__: Any) -> httpcore.NetworkStream:
        if self._socks is not None:
            circuit = self._choice.current()
            try:
                return _SocketStream(plain_socket(self._socks, host, port, circuit.label, self._timeout_s), circuit)
            except DialFailedError as error:
                circuit.has_failed = True
                # tor itself asks three exits before it calls a name unknown.
                if _uses_exit(self._socks, host) and error.retry and error.code not in {None, NAME_UNKNOWN}:
                    raise _CircuitError(str(error), code=error.code) from error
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
        except TimeoutError as error:
            self._circuit.has_failed = True
            raise HttpError("the server's response timed out") from error

    def read(self, max_bytes: int, timeout: float | None = None) -> bytes:
        del timeout
        _CHECK_CANCELLED.get()()
        try:
            with self._noting_silence():
                return self._socket.recv(max_bytes)
        except BrokenPipeError:
            # The server has closed without ending TLS, and a recent OpenSSL could not send its alert about that. Older
            # ones report the end of the stream. A body that is shorter than announced is refused either way.
            return b""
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
        except (ssl.SSLEOFError, ssl.SSLZeroReturnError, ConnectionError) as error:
            raise httpcore.ConnectError("the connection was closed") from error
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
