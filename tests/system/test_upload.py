"""The web server holds no large request in memory: it streams an import to disk, and refuses everything else."""

import random
import re
from functools import partial
from pathlib import Path

import h2.connection
import h2.events
import pytest
import trio

from node.home.data_directory import Home
from node.sessions.export.proof_page import zip_with_page
from node.web.accounts import Accounts
from pipeline.stores import free_bytes
from tests.browser import browser
from tests.system.homes import typed, typed_here
from tests.system.standalone_node import daemon, signed_in, with_web_ui
from tests.system.waiting import within

pytestmark = pytest.mark.system

MB = 1_000_000
PEAK_MB_MAX = 200
"""The web server's peak of resident memory, including about 130 MB that it needs for its pages."""


def plain(folder: Path, name: str) -> Home:
    typed_here(folder / name, "init", "--insecure-plaintext-keys")
    return with_web_ui(Home(folder / name))


def peak_mb(daemon_pid: int) -> int:
    """Return the peak of resident memory of a daemon's web server."""
    children = [pid for file in Path(f"/proc/{daemon_pid}/task").glob("*/children") for pid in file.read_text().split()]
    (server,) = [pid for pid in children if b"node.web" in Path(f"/proc/{pid}/cmdline").read_bytes()]
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{server}/status").read_text())[1]) * 1024 // MB


async def pieces(file: Path):
    async with await trio.open_file(file, "rb") as source:
        while piece := await source.read(MB):
            yield piece


@pytest.mark.real_start
@pytest.mark.parametrize("packed", ["tar", "zip"])
@pytest.mark.parametrize("megabytes", [150, pytest.param(2000, marks=[pytest.mark.long, pytest.mark.timeout(1800)])])
async def test_an_import_takes_little_memory(node_folder, megabytes, packed):
    desk, library = plain(node_folder, "desk"), plain(node_folder, "library")
    block, file = random.Random(0).randbytes(50 * MB), node_folder / "big.tar"
    with (node_folder / "input").open("wb") as data:
        data.writelines([block] * (megabytes // 50))
    chunks = ("--chunk-bytes", "500000:1000000") if packed == "zip" else ()  # many headers, or large chunks
    await typed(desk.path, "record", "--input", str(node_folder / "input"), *chunks, seconds=900)
    key = library.node_id.read_text().strip()
    await typed(desk.path, "export", "last", "--to", key, "--out", str(file), seconds=900)
    if packed == "zip":
        await trio.to_thread.run_sync(pack, file, file := node_folder / "big.zip")
    assert file.stat().st_size > megabytes * MB
    async with daemon(library, "") as running, signed_in(library, "operator") as owner:
        before = peak_mb(running.pid)
        length = {"content-length": str(file.stat().st_size)}
        answer = await owner.post("/import", content=pieces(file), headers=length, timeout=900)
        assert answer.headers["location"].endswith("imported=added")
        peak = peak_mb(running.pid)
    print(f"importing {megabytes} MB as {packed}: the web server's peak rose from {before} MB to {peak} MB")
    assert before < peak <= PEAK_MB_MAX


def pack(bundle: Path, out: Path) -> None:
    """Pack a bundle as the web UI packs a large download."""
    with bundle.open("rb") as source, out.open("wb") as file:
        file.writelines(zip_with_page("big", iter(partial(source.read, MB), b"")))


async def test_a_file_that_cannot_fit_is_refused_before_it_is_sent(node_folder):
    library = plain(node_folder, "library")
    library.write_settings({"web_listen": library.config().web_listen, "quota_gb": 1})
    host, _, port = library.config().web_listen.partition(":")
    async with daemon(library, ""), signed_in(library, "operator") as owner:
        cookies = "; ".join(f"{name}={value}" for name, value in owner.cookies.items())
        for length, cause in ((free_bytes(library.path), "free space"), (2_100 * MB, "quota")):
            head = f"POST /import HTTP/1.1\r\nhost: {host}:{port}\r\ncookie: {cookies}\r\ncontent-length: {length}\r\n"
            async with await trio.open_tcp_stream(host, int(port)) as stream:
                await stream.send_all(f"{head}x-csrf: {owner.headers['x-csrf']}\r\n\r\n".encode())
                answer = b""
                with within(lambda: "no refusal has come"):
                    while b"</html>" not in answer:
                        answer += await stream.receive_some()
            assert (answer.split()[1], cause.encode() in answer) == (b"503", True)


@pytest.mark.wall_clock
async def test_the_page_explains_a_file_that_cannot_fit(node_folder):
    library = plain(node_folder, "library")
    with (node_folder / "huge.tar").open("wb") as file:
        file.truncate(free_bytes(library.path))
    async with daemon(library, ""), browser("chromium") as page:
        site = f"http://{library.config().web_listen}"
        await page.show(f"{site}/link/{Accounts(library.web).create_link('operator')}")
        await page.press("main button")
        await page.says("Library")
        await page.show(f"{site}/import")
        await page.choose("[name=file]", node_folder / "huge.tar")
        await page.send("/import")
        await page.press("#outcome summary")
        await page.says("of free space in")


async def test_a_body_without_a_declared_length_is_not_read(node_folder):
    """HTTP/2 needs neither Content-Length nor Transfer-Encoding, and the sign-in form needs no login."""
    library = plain(node_folder, "library")
    host, _, port = (address := library.config().web_listen).partition(":")
    client = h2.connection.H2Connection()
    client.initiate_connection()
    client.send_headers(1, [(":method", "POST"), (":path", "/login"), (":scheme", "http"), (":authority", address)])
    client.send_data(1, b"name=" + b"a" * 10_000)  # the body never ends
    async with daemon(library, ""), await trio.open_tcp_stream(host, int(port)) as stream:
        await stream.send_all(client.data_to_send())
        responses = []
        with within(lambda: "the server is still reading"):
            while not responses:
                events = client.receive_data(await stream.receive_some())
                responses = [dict(each.headers) for each in events if isinstance(each, h2.events.ResponseReceived)]
    assert responses[0][b":status"] == b"400"
