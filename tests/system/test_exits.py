"""The clients of outside services, through a managed tor and real exits: by name, with TLS, and with faults."""

import os
import random
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from itertools import count
from pathlib import Path
from typing import NamedTuple

import pytest
import trio

from node.alerts import Alert
from node.alerts.channels import AlertWebhook
from node.ethereum.secp256k1 import address_of, sign_digest
from node.exits import CommandError, UnavailableError
from node.objectstore.s3 import Bucket
from node.sessions.timestamps.authority import request_token
from node.testbed.sandbox.process import RunningSandbox, sandbox
from node.tor.control import open_control
from node.tron import routers
from node.tron.nodes import client, connection
from node.tron.transactions import Deploy, SignedTransaction, draft, txid
from node.updates.tuf_client import ReleaseSource
from tests.node.alerts.receivers import Receiver, receiver
from tests.node.backup.fake_s3 import FakeS3, fake_s3
from tests.node.backup.servers import KEYS
from tests.node.tor.exit_namespace import CLOSED
from tests.node.tor.exits import ROOT, ExitNetwork, Site, exit_network
from tests.node.updates.publishers import Publishers
from tests.outside import DEAD_END
from tests.pipeline.authorities import CA, TIME_STAMPING, Authority, certify, serving
from tests.system.enclosed import UNSHARE
from tests.system.waiting import PATIENCE_S, wait_blocking

pytestmark = pytest.mark.system
SERVICES = ["timestamps", "s3", "webhook", "tron"]
"""Updates come only from onion services or directories, so their client meets only the faults that those can have."""
DATA = random.Random(1).randbytes(600_000)
NUMBERS = count()


class Servers(NamedTuple):
    """The network, a server for each service, and a method that uses each one at a base URL."""

    net: ExitNetwork
    folder: Path
    authority: Authority
    bucket: FakeS3
    alerts: Receiver
    box: RunningSandbox
    publishers: Publishers
    ports: dict[str, int]

    def site(self, service: str, certified_as: str = "") -> Site:
        return self.net.site(f"{service}{next(NUMBERS)}.example", self.ports[service], certified_as=certified_as)

    def use(self, service: str, host: str) -> None:
        getattr(self, service)(f"https://{host}")

    def timestamps(self, url: str) -> None:
        request_token(f"{url}/tsr", b"record", self.net.socks, str(self.folder / "root.pem"), PATIENCE_S)

    def s3(self, url: str, data: bytes = b"data") -> None:
        with closing(self.open_bucket(url)) as bucket:
            bucket.put(name := f"object{next(NUMBERS)}", data)
        assert self.bucket.objects[name] == data

    def open_bucket(self, url: str) -> Bucket:
        return Bucket(f"{url}/bucket", KEYS, self.net.socks, (0,))

    def webhook(self, url: str) -> None:
        AlertWebhook(f"{url}/hook", lambda: self.net.socks).send([Alert(url, "full")], "3d" * 32)
        assert url in self.alerts.names()

    def tron(self, url: str) -> None:
        async def read_genesis() -> None:
            async with client.open_node(url, self.net.socks) as node:
                assert (await node.chain.block(0)).ref.id == self.box.genesis

        trio.run(read_genesis)

    def broadcast(self, url: str) -> None:
        async def deploy() -> None:
            async with client.open_node(self.box.url, None) as near, client.open_node(url, self.net.socks) as far:
                before = await near.chain.solid()
                operation = Deploy(address_of(self.box.faucet), routers.worthless_usdt(1), "USDT")
                raw = draft(operation, before.ref, before.time, before.time + 3_600_000, 10**9)
                assert await far.send(SignedTransaction(raw, (sign_digest(self.box.faucet, txid(raw)),))) is None
                assert (await near.chain.solid()).ref.number == before.ref.number + 1, "one block for each execution"

        trio.run(deploy)

    def updates(self, url: str, socks: Path | None = None) -> None:
        trusted = self.folder / f"trusted{next(NUMBERS)}"
        (file,) = ReleaseSource(url, trusted, self.publishers.root, socks or self.net.socks).wheels(["large.whl"])
        assert file.read_bytes() == DATA


@contextmanager
def tron_sandbox(folder: Path) -> Iterator[RunningSandbox]:
    started, ended = Future[RunningSandbox](), threading.Event()

    async def run() -> None:
        async with sandbox(folder, lag=0) as box:
            started.set_result(box)
            await trio.to_thread.run_sync(ended.wait)

    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(trio.run, run)
        try:
            wait_blocking("the TRON sandbox", lambda: started.done() or (running.done() and running.result()))
            yield started.result()
        finally:
            ended.set()


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Servers]:
    folder, root = tmp_path_factory.mktemp("exits"), certify("Test Root", None, CA)
    (folder / "root.pem").write_bytes(root.pem)
    (folder / "large.whl").write_bytes(DATA)
    publishers = Publishers(folder)
    publishers.release_of("1.0", [folder / "large.whl"])
    with (
        pytest.MonkeyPatch.context() as patch,
        tron_sandbox(folder / "tron") as box,
        exit_network() as net,
        serving(certify("Test TSA", root, TIME_STAMPING)) as authority,
        fake_s3() as bucket,
        receiver() as alerts,
        ThreadingHTTPServer(
            ("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=publishers.folder.path)
        ) as web,
    ):
        threading.Thread(target=web.serve_forever, daemon=True).start()
        patch.setenv("SSL_CERT_FILE", str(net.ca_file))
        patch.setattr(connection, "PAUSES_S", (0,))
        patch.setattr(connection, "ANSWER_S", PATIENCE_S)
        for name in (
            "node.tron.nodes.client.SILENCE_S",
            "node.objectstore.s3.TIMEOUT_S",
            "node.alerts.channels.SILENCE_S",
        ):
            patch.setattr(name, PATIENCE_S)
        ports = {"timestamps": authority.port, "s3": bucket.port, "webhook": alerts.port, "updates": web.server_port}
        ports["tron"] = int(box.url.rpartition(":")[2])
        yield Servers(net, folder, authority, bucket, alerts, box, publishers, ports)
        web.shutdown()


def test_exits_refuse_to_start_beside_another_interface(tmp_path: Path) -> None:
    """The interface leads nowhere and tor is not on the PATH, so no exit would start even without the refusal."""
    shell = ["sh", "-c", f'{DEAD_END} && PATH=/nonexistent exec "$@"', "sh"]
    command = [*UNSHARE, *shell, sys.executable, "-m", "tests.node.tor.exit_namespace", "0", str(tmp_path)]
    ours, theirs = socket.socketpair()
    with ours, theirs:
        done = subprocess.run(command, cwd=ROOT, stdin=theirs, capture_output=True, text=True, check=False)
    assert done.stderr.endswith("start them in a network namespace that has only loopback\n"), done.stderr
    assert os.listdir(tmp_path) == ["resolv.conf"]


@pytest.mark.parametrize("service", [*SERVICES, "updates"])
def test_service_is_reached_by_name_and_with_tls(servers: Servers, service: str) -> None:
    site = servers.site(service)
    servers.use(service, site.name)
    assert site.visitors


def test_socks_port_of_the_updater_uses_no_exit(servers: Servers) -> None:
    site = servers.site("updates")
    with pytest.raises(UnavailableError, match="do not allow connections to it"):
        servers.updates(f"https://{site.name}", servers.net.socks.with_name("socks"))
    assert site.visitors == []


@pytest.mark.parametrize("service", SERVICES)
@pytest.mark.parametrize(
    ("host", "cause"),
    [
        ("unknown.example", "Tor's exits cannot resolve that name"),
        ("closed.example", "it refuses connections to port 443"),
        ("closed.example:8090", "no Tor exit allows connections to port 8090: use port 443 or an onion address$"),
    ],
    ids=["unknown", "refused", "port"],
)
def test_failed_dial_names_its_cause(servers: Servers, service: str, host: str, cause: str) -> None:
    servers.net.names["closed.example"] = [CLOSED]
    with pytest.raises(UnavailableError, match=rf"\.example was not reached: {cause}"):
        servers.use(service, host)


@pytest.mark.parametrize("service", SERVICES)
def test_certificate_for_another_name_is_refused(servers: Servers, service: str) -> None:
    site, pieces = servers.site(service, certified_as="other.example"), list[bytes]()
    site.on_data = lambda _exit, data: pieces.append(data)
    with pytest.raises(CommandError, match=r"certificate .*(trusted|verify failed).*Hostname mismatch"):
        servers.use(service, site.name)
    assert pieces == []


@pytest.mark.parametrize("service", SERVICES)
@pytest.mark.parametrize("status", [None, 403])
def test_blocked_exit_is_replaced(servers: Servers, service: str, status: int | None) -> None:
    site = servers.site(service)
    site.blocks, site.block_status = lambda visitor: visitor == site.visitors[0], status
    try:
        servers.use(service, site.name)
    except UnavailableError:  # with five exits, tor sometimes chooses the same one for each circuit
        assert (len(set(site.visitors)), len(site.visitors) >= 3) == (1, True)
    else:
        assert len(set(site.visitors)) > 1


@pytest.mark.parametrize("service", SERVICES)
@pytest.mark.parametrize(("status", "cause"), [(None, "the TLS handshake with"), (403, "responds with HTTP 403")])
def test_server_that_blocks_all_exits_is_named(servers: Servers, service: str, status: int | None, cause: str) -> None:
    site = servers.site(service)
    site.blocks, site.block_status = lambda _exit: True, status
    with pytest.raises(UnavailableError, match=f"{cause}.*, so it may block Tor"):
        servers.use(service, site.name)
    assert len(site.visitors) >= 3


def test_blocked_removal_is_not_taken_for_a_bucket_that_forbids_deleting(servers: Servers) -> None:
    site = servers.site("s3")
    site.blocks, site.block_status = lambda _exit: True, 403
    with closing(servers.open_bucket(f"https://{site.name}")) as bucket, pytest.raises(CommandError, match="block Tor"):
        bucket.remove("object")


def choose_relays(net: ExitNetwork, options: str) -> None:
    async def configure() -> None:
        async with open_control(net.socks.with_name("control")) as control:
            await control.command(f"SETCONF {options}")

    trio.run(configure)


def test_exit_dies_during_transfers(servers: Servers) -> None:
    """All transfers are steered to one exit and held there. It stays dead, and tor is told to avoid it."""
    net, held, has_died = servers.net, set[str](), threading.Event()
    servers.use("webhook", (first := servers.site("webhook")).name)
    victim = first.visitors[-1]
    servers.bucket.objects["large"] = DATA

    def download(url: str) -> None:
        with closing(servers.open_bucket(url)) as bucket:
            assert bucket.get("large") == DATA

    def holding(service: str, *, is_large: bool) -> Site:
        """Return a site that holds half of a large transfer, or the response to a request that was carried out."""
        site, sizes = servers.site(service), list[int]()

        def hold(_exit: str, data: bytes) -> None:
            sizes.append(len(data))
            if sum(sizes) > len(DATA) // 2 if is_large else data.startswith(b"HTTP/1."):
                held.add(site.name)
                has_died.wait()

        site.on_data = hold
        return site

    uses: dict[str, tuple[Callable[[str], None], Site]] = {
        "upload": (partial(servers.s3, data=DATA), holding("s3", is_large=True)),
        "download": (download, holding("s3", is_large=True)),
        "update": (servers.updates, holding("updates", is_large=True)),
        "timestamp": (servers.timestamps, holding("timestamps", is_large=False)),
        "broadcast": (servers.broadcast, holding("tron", is_large=False)),
        "alert": (servers.webhook, holding("webhook", is_large=False)),
    }
    choose_relays(net, f"ExitNodes={victim}")
    with ThreadPoolExecutor(len(uses)) as threads:
        try:
            runs = {name: threads.submit(use, f"https://{site.name}") for name, (use, site) in uses.items()}
            wait_blocking("the transfers", lambda: len(held) == len(uses) or any(run.done() for run in runs.values()))
            choose_relays(net, f"ExitNodes ExcludeNodes={victim}")
            net.kill_exit(victim)
        finally:
            has_died.set()
    with pytest.raises(UnavailableError, match="was cut by the server or by a Tor relay"):
        runs.pop("alert").result()
    assert set(uses["alert"][1].visitors) == {victim}, "it may have arrived, so only the queue repeats it"
    for name, run in runs.items():
        run.result()
        visitors = uses[name][1].visitors
        assert visitors[0] == victim != visitors[-1], name
