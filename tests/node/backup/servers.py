"""Local S3 servers: rclone, a SeaweedFS cluster, and a SOCKS relay that stands in for tor."""

import json
import socket
import socketserver
import subprocess
import sys
import threading
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

from node.net.endpoints import Endpoint
from node.objectstore.s3 import Bucket, BucketKeys
from tests.reservations import free_port
from tests.system.waiting import wait_blocking

KEYS = BucketKeys("ACCESSKEY", "SECRETKEY")
WRITER_KEYS = BucketKeys("WRITERKEY", "blue:horse42=")
"""SeaweedFS credentials that may list, read and write, but not delete."""
PATIENCE_S = 60


def bucket(port: int, keys: BucketKeys = KEYS, pauses_s: Sequence[float] = (0.05, 0.1, 0.2, 0.5, 1)) -> Bucket:
    return Bucket(f"http://127.0.0.1:{port}/bucket", keys, None, tuple(pauses_s))


def configure(port: int, path: str, body: bytes = b"", **headers: str) -> None:
    """Send an administrator's PUT, signed by botocore, such as one that creates a bucket."""
    from botocore.auth import S3SigV4Auth
    from botocore.awsrequest import AWSRequest
    from botocore.credentials import Credentials

    fields = {name.replace("_", "-"): value for name, value in headers.items()}
    request = AWSRequest("PUT", f"http://127.0.0.1:{port}/{path}", fields, body)
    S3SigV4Auth(Credentials(KEYS.access, KEYS.secret), "s3", "us-east-1").add_auth(request)
    with closing(HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)) as connection:
        connection.request("PUT", f"/{path}", body, dict(request.headers))
        with connection.getresponse() as response:
            assert response.status == 200, response.read()


@contextmanager
def program(name: str, *words: str | int | Path) -> Iterator["subprocess.Popen[bytes]"]:
    """Run a program from this environment. It is killed when the block or the test process ends."""
    command = ["setpriv", "--pdeathsig", "KILL", "--", str(Path(sys.executable).with_name(name)), *map(str, words)]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as running:
        try:
            yield running
        finally:
            running.kill()


def wait_for_http(port: int, path: str = "/") -> bytes:
    """Return the body of the first response with a status below 500."""

    def fetch() -> list[bytes]:
        with closing(HTTPConnection("127.0.0.1", port, timeout=5)) as connection:
            connection.request("GET", path)
            with connection.getresponse() as answer:
                return [answer.read()] if answer.status < 500 else []

    return wait_blocking(f"response on port {port}", fetch, not_ready=(OSError, HTTPException))[0]


@contextmanager
def rclone(folder: Path) -> Iterator[int]:
    """Run rclone's S3 server with an empty bucket, and yield its port."""
    port = free_port()
    (folder / "bucket").mkdir(parents=True)
    keys = f"{KEYS.access},{KEYS.secret}"
    with program("rclone", "serve", "s3", "--auth-key", keys, "--addr", f"127.0.0.1:{port}", folder):
        wait_for_http(port)
        yield port


@contextmanager
def seaweedfs(folder: Path, volumes: int = 3) -> Iterator[tuple[int, list["subprocess.Popen[bytes]"]]]:
    """Run a cluster with a bucket that stores each object on two volume servers. Yield its port and those servers."""
    ports = [free_port(10_000) for _ in range(volumes + 2)]
    master, filer, s3 = ports[0], ports[1], free_port(10_000)
    identity = {
        "name": "owner",
        "credentials": [{"accessKey": KEYS.access, "secretKey": KEYS.secret}],
        "actions": ["Admin", "Read", "Write", "List"],
    }
    for name in ("master", "filer", *map(str, range(volumes))):
        (folder / name).mkdir(parents=True)
    writer = {
        "name": "writer",
        "credentials": [{"accessKey": WRITER_KEYS.access, "secretKey": WRITER_KEYS.secret}],
        "policyNames": ["no-delete"],
    }
    allowed = {"Effect": "Allow", "Action": ["s3:ListBucket", "s3:GetObject", "s3:PutObject"], "Resource": ["*"]}
    policy = {"name": "no-delete", "content": json.dumps({"Version": "2012-10-17", "Statement": [allowed]})}
    (folder / "s3.json").write_text(json.dumps({"identities": [identity, writer], "policies": [policy]}))
    here = ("-ip=127.0.0.1", "-ip.bind=127.0.0.1")
    with ExitStack() as stack:

        def weed(*words: str) -> "subprocess.Popen[bytes]":
            return stack.enter_context(program("weed", *words))

        options = ("-defaultReplication=001", "-volumeSizeLimitMB=256", "-volumePreallocate=false", "-peers=none")
        weed("master", *here, f"-port={master}", f"-mdir={folder / 'master'}", "-telemetry=false", *options)
        wait_for_http(master, "/cluster/status")
        servers = [
            weed(
                "volume", *here, f"-port={port}", f"-dir={folder / str(at)}", f"-mserver=127.0.0.1:{master}", "-max=20"
            )
            for at, port in enumerate(ports[2:])
        ]
        wait_blocking("volume servers", lambda: wait_for_http(master, "/dir/status").count(b'"Url"') >= volumes)
        store = (f"-defaultStoreDir={folder / 'filer'}", "-s3", f"-s3.port={s3}", f"-s3.config={folder / 's3.json'}")
        unused = ("-s3.port.iceberg=0", "-s3.port.lance=0")  # fixed ports, which two clusters cannot share
        weed("filer", *here, f"-port={filer}", f"-master=127.0.0.1:{master}", *store, *unused)
        wait_for_http(s3)
        configure(s3, "bucket")
        yield s3, servers


class _Relay(socketserver.StreamRequestHandler):
    """A SOCKS5 proxy that connects every request to one local server and records the requested host names."""

    asked: list[str]
    port: int
    rbufsize = 0  # unbuffered: the bytes after the handshake are for the server

    def handle(self) -> None:
        self.rfile.read(3)
        self.wfile.write(b"\x05\x02")
        self.rfile.read(1)
        for _ in range(2):  # user and password
            self.rfile.read(self.rfile.read(1)[0])
        assert self.rfile.read(4) == b"\x05\x01\x00\x03"
        self.asked.append(self.rfile.read(self.rfile.read(1)[0]).decode())
        self.rfile.read(2)
        self.wfile.write(b"\x01\x00\x05\x00\x00\x01" + bytes(6))
        with socket.create_connection(("127.0.0.1", self.port)) as there:
            back = threading.Thread(target=self._carry, args=(there, self.request), daemon=True)
            back.start()
            self._carry(self.request, there)
            back.join()

    @staticmethod
    def _carry(source: socket.socket, target: socket.socket) -> None:
        try:
            while data := source.recv(1 << 16):
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)
        except OSError:
            pass


@contextmanager
def socks_to(port: int, folder: Path) -> Iterator[tuple[Endpoint, list[str]]]:
    """Run a SOCKS proxy in front of a server. Yield its endpoint and the list of requested host names."""
    asked: list[str] = []
    relay: Any = type("Relay", (_Relay,), {"asked": asked, "port": port})
    with socketserver.ThreadingUnixStreamServer(str(folder / "socks"), relay) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield folder / "socks", asked
        server.shutdown()
