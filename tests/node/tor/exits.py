"""A private Tor network with exits, a name server and a certificate authority, in a namespace that has only loopback.

    in the namespace:  a node's tor ──→ relays ──→ exit ──→ NAME:443
    in the test:                                             └─ Site: TLS and faults ──→ a server on the test's loopback

The sockets of the name server and of the sites are created inside and served by a thread of the test. So the servers
that other tests use need no change, and nothing is routed out of the namespace.
"""

import ctypes
import json
import os
import socket
import ssl
import struct
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import trio
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from tests.node.tor.certificates import issue
from tests.node.tor.exit_namespace import NAME_SERVER, SITES
from tests.system.enclosed import UNSHARE

ROOT: Final = Path(__file__).parents[3]
_CLONE_NEWNET: Final = 0x40000000
_ENDED: Final = (OSError, trio.BrokenResourceError, trio.ClosedResourceError)


@dataclass
class Site:
    """A named host behind the exits, which forwards ports 443 (with TLS) and 80 to a port on the test's loopback."""

    name: str
    backend: int
    visitors: list[str] = field(default_factory=list)
    """The exit of each connection, by its address."""
    blocks: Callable[[str], bool] = lambda _exit: False
    """Whether to turn an exit away."""
    block_status: int | None = None
    """The HTTP status for a blocked exit. With None, its connection is closed at once."""
    on_data: Callable[[str, bytes], None] = lambda _exit, _data: None
    """Called with the exit before each piece is forwarded, in either direction."""


class ExitNetwork:
    """A running network, created by `exit_network`."""

    def __init__(self, folder: Path, pid: int, requests: socket.socket, ready: dict[str, str]) -> None:
        self.torrc = ready["torrc"]
        """The content of HOME/torrc for a node that runs in the namespace."""
        self.socks = Path(ready["socks"])
        """The SOCKS port for exits of a managed tor in the namespace. It can be used from outside."""
        self.ca_file = folder / "ca.pem"
        """The value of SSL_CERT_FILE with which a client trusts the sites."""
        as_user = () if os.geteuid() == 0 else ("--user", "--preserve-credentials")
        self.enter = ("nsenter", f"--target={pid}", *as_user, "--net", "--")
        """The prefix that runs a command in the namespace."""
        self.names = dict[str, list[str]]()
        """The addresses of each name. Each exit asks once, and is told the first."""
        self._folder = folder
        self._pid = pid
        self._requests = requests
        self._lock = threading.Lock()
        self._authority = issue("Test CA", None, x509.BasicConstraints(ca=True, path_length=None))
        self.ca_file.write_bytes(self._authority[1].public_bytes(Encoding.PEM))

    def site(self, name: str, backend: int, *, certified_as: str = "") -> Site:
        """Register a name for the plain HTTP server at a port of the test's loopback. Exits cache each name."""
        assert name.endswith((".example", ".test")), "use an invented name"
        assert name not in self.names, "exits cache names, so each needs to be new"
        site, address = Site(name, backend), f"{SITES}.{len(self.names) + 1}"
        self.names[name] = [address]
        for port, tls in ((80, None), (443, self._tls(certified_as or name))):
            listener = self._socket(socket.SOCK_STREAM, address, port)
            listener.listen()
            self._token.run_sync_soon(self._nursery.start_soon, _serve_site, site, listener, tls)
        return site

    def kill_exit(self, address: str) -> None:
        """Kill a relay, and wait until it has gone."""
        self._ask(f"kill {address}")

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Move this thread into the namespace, for `boot_container(own_network=False)`. Requires root.

        Start Lucid's commands with `enter` instead: the fork server would start them outside.
        """
        setns = ctypes.CDLL(None, use_errno=True).setns
        with Path("/proc/thread-self/ns/net").open("rb") as ours, Path(f"/proc/{self._pid}/ns/net").open("rb") as inner:
            assert setns(inner.fileno(), _CLONE_NEWNET) == 0, os.strerror(ctypes.get_errno())
            try:
                yield
            finally:
                assert setns(ours.fileno(), _CLONE_NEWNET) == 0, os.strerror(ctypes.get_errno())

    @contextmanager
    def serving(self) -> Iterator[None]:
        """Run the thread of the name server and the sites."""
        started = Future[None]()
        queries = self._socket(socket.SOCK_DGRAM, NAME_SERVER, 53)

        async def serve() -> None:
            async with trio.open_nursery() as self._nursery:
                self._token = trio.lowlevel.current_trio_token()
                started.set_result(None)
                await _serve_names(queries, self.names)

        thread = threading.Thread(target=trio.run, args=(serve,), daemon=True)
        thread.start()
        started.result()
        try:
            yield
        finally:
            self._token.run_sync_soon(self._nursery.cancel_scope.cancel)
            thread.join()

    def _ask(self, request: str) -> list[int]:
        with self._lock:
            self._requests.send(request.encode())
            answer, descriptors, _, _ = socket.recv_fds(self._requests, 1, 1)
        assert answer, f"the network ended at the request `{request}`"
        return descriptors

    def _socket(self, kind: int, address: str, port: int) -> socket.socket:
        inner = socket.socket(fileno=self._ask(f"bind {kind:d} {address} {port}")[0])
        inner.set_inheritable(False)
        return inner

    def _tls(self, name: str) -> ssl.SSLContext:
        key, certificate = issue(name, self._authority, x509.SubjectAlternativeName([x509.DNSName(name)]))
        file = self._folder / "site.pem"
        private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        file.write_bytes(certificate.public_bytes(Encoding.PEM) + private)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(file)
        return context


@contextmanager
def exit_network() -> Iterator[ExitNetwork]:
    """Run the network during the block. It takes about 25 s to start."""
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with tempfile.TemporaryDirectory(prefix="tx") as folder, ours:
        inside = [sys.executable, "-m", "tests.node.tor.exit_namespace", str(theirs.fileno()), folder]
        shell = ["sh", "-c", f'ip link set lo up && ip address add {SITES}.0/24 dev lo && exec "$@"', "sh"]
        command = [*UNSHARE, "setpriv", "--pdeathsig", "TERM", "--", *shell, *inside]
        with theirs:
            process = subprocess.Popen(
                command, cwd=ROOT, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, pass_fds=[theirs.fileno()]
            )
        with process:
            try:
                assert process.stdout is not None
                ready = process.stdout.readline()
                assert ready, f"the Tor network with exits did not start: it ended with {process.wait()}"
                net = ExitNetwork(Path(folder), process.pid, ours, json.loads(ready))
                with net.serving():
                    yield net
            finally:
                ours.shutdown(socket.SHUT_RDWR)


async def _serve_names(queries: socket.socket, names: dict[str, list[str]]) -> None:
    """Answer DNS queries for IPv4 addresses (RFC 1035), and deny that any other name exists."""
    with trio.socket.from_stdlib_socket(queries) as server:
        while True:
            query, asker = await server.recvfrom(512)
            labels, end = list[bytes](), 12
            while size := query[end]:
                labels.append(query[end + 1 : end + 1 + size])
                end += 1 + size
            addresses = names.get(b".".join(labels).decode().lower())
            record = b""
            if addresses and query[end + 1 : end + 3] == b"\0\1":
                record = struct.pack("!HHHIH", 0xC00C, 1, 1, 3600, 4) + socket.inet_aton(addresses[0])
            header = struct.pack("!HHHHH", 0x8180 if addresses else 0x8183, 1, bool(record), 0, 0)
            await server.sendto(query[:2] + header + query[12 : end + 5] + record, asker)


async def _serve_site(site: Site, listener: socket.socket, tls: ssl.SSLContext | None) -> None:
    async def serve(plain: trio.SocketStream) -> None:
        with suppress(*_ENDED):
            visitor = plain.socket.getpeername()[0]
            site.visitors.append(visitor)
            outer = trio.SSLStream(plain, tls, server_side=True, https_compatible=True) if tls else plain
            if not site.blocks(visitor):
                await _forward(site, visitor, outer)
            elif site.block_status:
                await outer.receive_some()
                page = b"<html><body>Access from your network is blocked</body></html>"
                head = b"HTTP/1.1 %d No\r\ncontent-type: text/html\r\ncontent-length: %d\r\n\r\n"
                while True:  # as a firewall in front of a server does, keep the connection open
                    await outer.send_all(head % (site.block_status, len(page)) + page)
                    while b" HTTP/1.1\r\n" not in (data := await outer.receive_some()):
                        if not data:
                            return

    await trio.serve_listeners(serve, [trio.SocketListener(trio.socket.from_stdlib_socket(listener))])


async def _forward(site: Site, visitor: str, outer: trio.abc.Stream) -> None:
    async def copy(source: trio.abc.Stream, sink: trio.abc.Stream) -> None:
        with suppress(*_ENDED):
            async for data in source:
                await trio.to_thread.run_sync(site.on_data, visitor, bytes(data))
                await sink.send_all(data)
        nursery.cancel_scope.cancel()

    async with await trio.open_tcp_stream("127.0.0.1", site.backend) as inner, trio.open_nursery() as nursery:
        nursery.start_soon(copy, outer, inner)
        nursery.start_soon(copy, inner, outer)
