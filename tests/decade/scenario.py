"""Eight years of recording in a growing network with two key rotations, two years offline, and then a lost disk.

The storage nodes are daemons in this process. After the loss the owner is a real `lucid-node` that gets only the newest
key export and the network file. The network has mainnet's slots, epochs and eras, but no chain: ten years of blocks
cannot be produced here, and a restore does not use them.
"""

import json
import random
import resource
import shutil
import signal
import sys
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import trio
from blake3 import blake3

from consensus.ids import Millis, NodeId, SessionId
from consensus.params import LeaderRule
from node.daemon.wiring import Daemon
from node.home.data_directory import Home
from node.network_spec.network_file import (
    TIMINGS,
    BootstrapNode,
    Carrier,
    Genesis,
    Mode,
    NetworkTerms,
    seal_terms,
    write_file,
)
from node.network_spec.timeline import calendar_of
from node.runtime.log import EventLog
from node.sessions.open_home import open_for_writing
from node.sessions.records import load
from node.store import Store
from node.store.chunks.files import ChunkFiles
from node.store.lmdb import LmdbStore
from node.store.reading import read_only
from node.wallet.passphrases import unlock
from node.wallet.vault import Secrets
from pipeline.child import child
from tests.decade.fleet import holder_home, holders_running, owner_running, without_collections
from tests.decade.history import LABELLED, RECORDING_MS, YEAR_MS, History, Size, fingerprint, label_of
from tests.reservations import free_port
from tests.system.homes import poll_until
from tests.system.waiting import within

FULL = Size(sessions=100_000, chunks_each=10, nodes=500)
SILENCE_MS = 2 * YEAR_MS
WEEK_MS = 7 * 86_400_000
PROGRAM = (sys.executable, "-P", "-m", "node")
Report = Callable[[str], None]


@dataclass(frozen=True)
class Restored:
    """The owner's new data directory, with its daemon and the network still running."""

    home: Path
    pid: int
    holders: list[Daemon]
    stop: Callable[[], Any]


async def typed(home: Path, *words: str | Path) -> dict[str, Any]:
    done = await trio.run_process(
        [*PROGRAM, "--home", str(home), "--json", *map(str, words)],
        capture_stdout=True,
        capture_stderr=True,
        check=False,
    )
    assert done.returncode == 0, (words, done.returncode, done.stdout[-2000:], done.stderr[-2000:])
    return json.loads(done.stdout.splitlines()[-1])


def network_of(founder: Secrets, now: Millis) -> NetworkTerms:
    author = NodeId(founder.identity.public)
    age = -(-(RECORDING_MS + SILENCE_MS + WEEK_MS) // WEEK_MS) * WEEK_MS + 86_400_000  # the second day of an era
    timing = TIMINGS[Mode.MAINNET]
    genesis = Genesis(
        "decade", Mode.DEVNET, author, Millis(now - age), timing, LeaderRule.SORTITION, (author,), 0, Carrier.LOOPBACK
    )
    return NetworkTerms(genesis, 1, genesis.created, (BootstrapNode(author, (f"/ip4/127.0.0.1/tcp/{free_port()}",)),))


@asynccontextmanager
async def decade(folder: Path, size: Size, report: Report) -> AsyncIterator[Restored]:
    """Run the scenario. Raise AssertionError unless everything is restored."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    patience_s = 240 + size.sessions * size.chunks_each / 50
    rng, now = random.Random(size.nodes), Millis(time.time_ns() // 1_000_000)
    holders = [Secrets(rng.randbytes(32), rng.randbytes(32), (rng.randbytes(32),)) for _ in range(size.nodes - 1)]
    terms, old, new = network_of(holders[0], now), folder / "lost", folder / "new"
    (folder / "network").write_text(write_file(seal_terms(terms, holders[0].identity), []))
    (folder / "passphrase").write_text("correct horse battery staple\n")
    await typed(old, "init", "--insecure-plaintext-keys")
    for _ in range(2):
        await typed(old, "keys", "rotate")
    await typed(old, "keys", "export", "--out", folder / "keys", "--export-passphrase-file", folder / "passphrase")
    owner = unlock(Home(old), None)
    history = History(size, owner, [one.identity for one in holders], terms.network, calendar_of(terms), now)
    async with AsyncExitStack() as stack:
        log = EventLog("error", out=stack.enter_context((folder / "holders.log").open("w")))
        homes, stores = [], dict[NodeId, Store]()
        for number, secrets in enumerate(holders):
            (path := folder / "holders" / str(number)).mkdir(parents=True)
            store = await stack.enter_async_context(LmdbStore.open(path / "store", map_bytes=1 << 35))
            homes.append(holder_home(path, secrets, store))
            stores[NodeId(secrets.identity.public)] = store
        async with open_for_writing(Home(old), replace(Home(old).config(), web_listen=""), owner) as open_home:
            with without_collections():
                await history.write(
                    stores | {history.me: open_home.store}, lambda done: report(f"recorded {done:,} sessions")
                )
            async with (
                holders_running(homes, terms, log, SILENCE_MS),
                owner_running(open_home, terms, log, SILENCE_MS) as daemon,
            ):
                await _index_is_placed(daemon, size, patience_s, report)
        shutil.rmtree(old)
        report("two years later the disk is lost")
        daemons = await stack.enter_async_context(holders_running(homes, terms, log))
        assert not any(one.peer.logs.index.chain(history.me) for one in daemons), "the index log has expired"
        secret = ("--passphrase-file", folder / "passphrase")
        await typed(new, "keys", "import", folder / "keys", *secret)
        await typed(new, "network", "join", folder / "network")
        (new / "config.toml").write_text('[web]\nlisten = ""\n')
        errors = stack.enter_context((new / "log").open("ab"))
        command = [sys.executable, "-m", "tests.decade.chainless", "--home", str(new), "run", *map(str, secret)]
        owner_stack = await stack.enter_async_context(AsyncExitStack())
        daemon = await owner_stack.enter_async_context(child(command, stderr=errors.fileno(), ending=signal.SIGTERM))
        await poll_until(new, lambda _update: True)
        report("restoring")
        with within(lambda: "`restore --all` has not finished", 4 * patience_s):
            result = await typed(new, "restore", "--all")
        report(f"restored: {result}")
        assert (result["known"], result["chunks"]) == (size.sessions, size.sessions * size.chunks_each)
        await _compare(new, history)
        await _replicas_are_known(new, size, patience_s)
        assert not any(one.parts.failures for one in daemons)
        report("every session is restored and has three replicas")
        yield Restored(new, daemon.pid, daemons, owner_stack.aclose)


async def _index_is_placed(owner: Daemon, size: Size, patience_s: float, report: Report) -> None:
    review, catalog = owner.storage.review, owner.storage.catalog
    with within(lambda: f"the index is not placed: {catalog.status()}, {owner.parts.failures}", patience_s):
        while not (
            (await review.totals())["sessions_replicated"] == size.sessions
            and catalog.is_safe()
            and catalog.status()["durable_copies"] >= 3
        ):
            await trio.sleep(0.5)
    assert not owner.parts.failures
    report(f"the index is replicated: {catalog.status()}")


async def _compare(home: Path, history: History) -> None:
    def read_everything() -> int:
        checksum, files = 0, ChunkFiles(Home(home).chunks)
        with read_only(Home(home).store) as reader:
            for key, _ in reader.scan("sessions"):
                kept = load(reader, SessionId(key[0]))
                assert all(blake3(files.read(chunk.file)).digest() == chunk.file for chunk in kept.chunks)
                checksum += fingerprint(kept)
        return checksum

    assert await trio.to_thread.run_sync(read_everything) == history.checksum
    labels = [row["label"] for row in (await typed(home, "sessions", "--label", "ticket"))["sessions"]]
    assert labels == [label_of(number) for number in range(0, history.size.sessions, LABELLED)]


async def _replicas_are_known(home: Path, size: Size, patience_s: float) -> None:
    status: dict[str, Any] = {}
    with within(lambda: f"not all sessions count as replicated: {status}", patience_s):
        while (status := await typed(home, "status"))["sessions_replicated"] < size.sessions:
            await trio.sleep(1)
    assert (status["sessions"], status["sessions_missing"], status["failures"]) == (size.sessions, 0, {})
