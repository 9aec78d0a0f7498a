"""Benchmark of large data directories: listing 100, 1,000 and 10,000 sessions, and running a daemon with 10,000.

The data directories are generated with the records that a recorder and a daemon would have stored, but without sealed
chunks.
"""

import io
import os
import shutil
import signal
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path
from subprocess import PIPE

import trio

from consensus import merkle
from consensus.ids import NO_NETWORK, Address, Digest, Millis, NodeId, SessionId, session_id
from consensus.records import pack, unpack
from consensus.signing import KeyPair
from node.control.client import answers
from node.home.data_directory import Home
from node.sessions.index.metadata_archive import Dossier, rows
from node.sessions.open_home import open_store
from node.sessions.records import Row
from node.sessions.replicas.placement import DOSSIERS, Placement
from node.store import Delete, Put
from node.store.reading import Reader, read_only
from node.wallet.passphrases import unlock
from node.wallet.vault import Secrets
from pipeline.child import child
from pipeline.proofs.manifest import (
    Chunk,
    Closer,
    Head,
    Listing,
    Manifest,
    Opening,
    Signed,
    identity,
    open_opening,
    sign,
)
from pipeline.stream import Stream
from tests.bench.measure import cpu_of, run, spread, table
from tests.system.homes import Homes

BEGAN_MS = 1_750_000_000_000
EVERY_MS = 3_600_000
BATCH = 500
THIS = "this program"
LISTS = (("sessions",), ("sessions", "--json"), ("sessions", "--last", "20"))
SMALLEST = {"counts": (10,), "watched_s": 2}
Programs = Mapping[str, str]


async def fill(home: Home, count: int, newest_hours: int = 0) -> None:
    """Add `count` closed sessions to a data directory, each 40 minutes long and an hour apart.

    With `newest_hours`, the newest lasts that long instead, and has a chunk per stream for every five minutes.
    """
    secrets = unlock(home, None)
    address = secrets.address
    async with open_store(home) as store:
        ops = list[Put | Delete]()
        for number in range(count):
            ops += rows_of(secrets, address, number, newest_hours if number == count - 1 else 0)
            if number % BATCH == BATCH - 1 or number == count - 1:
                await store.commit(ops)
                ops.clear()


def rows_of(secrets: Secrets, address: Address, number: int, hours: int = 0) -> Iterator[Put]:
    """Yield one session's rows: an opening, a chunk per stream, a head, a manifest and its metadata archive's
    placement.
    """
    one_use, ephemeral, started = os.urandom(16), KeyPair.from_seed(os.urandom(32)), BEGAN_MS + number * EVERY_MS
    session = session_id(address, one_use, ephemeral.public)
    opening = Opening(
        session=session,
        network=NO_NETWORK,
        owner=address,
        uuid=one_use,
        ephemeral=ephemeral.public,
        identity=NodeId(secrets.identity.public),
        started=Millis(started),
        policy=bytes(32),
        streams=(Stream.VIDEO, Stream.AUDIT),
        codec="H.264 by libx264 in fragmented MP4, 15 fps",
        recorder="a bench",
        device=bytes(32),
        chunk_low=8_000_000,
        chunk_high=16_000_000,
        chunk_age_ms=300_000,
        key_generation=0,
    )
    ended, names = Millis(started + (hours * 3_600_000 or 2_400_000)), [Digest(os.urandom(32)) for _ in range(5)]
    chunks = tuple(
        Chunk(
            stream,
            index,
            Digest(os.urandom(32)),
            names[2],
            names[3],
            9_000_000,
            9_000_000,
            1,
            0,
            Millis(started),
            ended,
        )
        for stream in opening.streams
        for index in range(12 * hours or 1)
    )
    leaves = [chunk.leaf() for chunk in chunks]
    head = Head(session, 0, ended, identity(opening, NO_NETWORK), tuple(leaves), ())
    manifest = Manifest(
        session=session,
        opening=identity(opening, NO_NETWORK),
        ended=ended,
        complete=True,
        reason="closed by the recorder",
        closer=Closer.EPHEMERAL,
        chunk_count=len(chunks),
        root=merkle.root(leaves),
        listing=identity(Listing(chunks), NO_NETWORK),
        heads=1,
        last_head=identity(head, NO_NETWORK),
        gaps=(),
        incidents=(),
        participants=(),
    )
    signed = sign(opening, secrets.identity, NO_NETWORK), sign(manifest, ephemeral, NO_NETWORK)
    kept = tuple(Row(chunk, ()) for chunk in chunks)
    yield from rows(Dossier(pack(signed[0]), pack(signed[1]), kept, (sign(head, ephemeral, NO_NETWORK),), ()), session)
    dossier = Placement(session, 0, names[4], 1000, 1, names[3], (names[2], names[3], names[4]))
    yield Put(DOSSIERS, (session,), pack(dossier))


def _lists(home: Path, programs: Programs, rounds: int) -> Iterator[tuple[str, ...]]:
    """Yield the CPU seconds of each listing for each program. Rounds are interleaved, and the first is a warm-up."""
    environment = {**os.environ, "LUCID_HOME": str(home)}
    for words in LISTS:
        costs: dict[str, list[float]] = {name: [] for name in programs}
        for turn in range(rounds + 1):
            for name, program in programs.items():
                if name == THIS or words[1:] != ("--last", "20"):
                    cost = run([program, *words], cwd=home, environment=environment).cpu
                    costs[name] += [cost] if turn else []
        yield f"lucid-node {' '.join(words)}", *(spread(one) if one else "–" for one in costs.values())


async def _measure_daemon(home: Path, program: str, watched_s: int) -> tuple[float, float, int]:
    """Return a daemon's % of a core when idle and during a recording, and the number of chunks that it stored."""
    with (home / "log").open("ab") as log:
        async with child([program, "run", "--home", str(home)], stderr=log.fileno(), ending=signal.SIGTERM) as daemon:
            with trio.fail_after(600):
                while not answers(home):
                    await trio.sleep(0.5)
            await trio.sleep(watched_s)
            quiet = await _percent(daemon.pid, watched_s)
            words = ["--home", str(home), "--json", "record", "--input", "-", "--chunk-bytes", "65536:131072"]
            recorder = await trio.lowlevel.open_process([program, *words], stdin=PIPE, stdout=PIPE, stderr=log)
            assert recorder.stdin is not None
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_feed, recorder.stdin)
                busy = await _percent(daemon.pid, watched_s)
                nursery.cancel_scope.cancel()
            recorder.kill()
            await recorder.wait()
    with read_only(home / "store") as reader:
        kept = sum([1 for key, _ in reader.scan("chunks", (next(iter(_newest(reader))),))])
    return quiet, busy, kept


def _newest(reader: Reader) -> Iterator[SessionId]:
    openings = [(open_opening(unpack(Signed, value)).started, key[0]) for key, value in reader.scan("sessions")]
    yield SessionId(bytes(max(openings)[1]))  # type: ignore[arg-type]


async def _feed(stdin: trio.abc.SendStream) -> None:
    """Write about two chunks per second."""
    while True:
        await stdin.send_all(os.urandom(98_304))
        await trio.sleep(0.5)


async def _percent(pid: int, watched_s: int) -> float:
    before, began = cpu_of(pid), trio.current_time()
    await trio.sleep(watched_s)
    return 100 * (cpu_of(pid) - before) / (trio.current_time() - began)


def main(
    folder: Path,
    rounds: int,
    *,
    before: str | None = None,
    counts: Sequence[int] = (100, 1_000, 10_000),
    watched_s: int = 20,
) -> None:
    """Run the benchmark and print its tables, comparing with the lucid-node in `before` if given."""
    programs = {THIS: str(Path(sys.executable).parent / "lucid-node")} | ({} if before is None else {"before": before})
    with tempfile.TemporaryDirectory(dir=folder) as directory:
        rows, home = [("CPU-s", "sessions", *programs)], Path(directory)
        for count in counts:
            homes = Homes(home / str(count))
            with redirect_stdout(io.StringIO()), redirect_stderr(io.StringIO()):
                homes.make([0])
            trio.run(fill, Home(homes.path(0)), count)
            rows += [(what, str(count), *costs) for what, *costs in _lists(homes.path(0), programs, rounds)]
        table(rows)
        rows = [("daemon", "sessions", "idle, % of a core", "while recording", "chunks stored")]
        for count in sorted({counts[0], counts[-1]}):
            for name, program in programs.items():
                quiet, busy, kept = zip(*_daemons(home / str(count) / "0", program, rounds, watched_s), strict=True)
                rows.append((name, str(count), spread(quiet), spread(busy), spread(kept, "{:.0f}")))
        table(rows)


def _daemons(home: Path, program: str, rounds: int, watched_s: int) -> Iterator[tuple[float, float, int]]:
    for _ in range(rounds):
        copy = home.with_name("copy")
        shutil.copytree(home, copy)
        yield trio.run(_measure_daemon, copy, program, watched_s)
        shutil.rmtree(copy)
