"""Benchmark of `import` beside a verification and a copy, and of an archive's rounds as its history grows."""

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import trio

from node.home.data_directory import Home
from node.sessions.archive.collecting import collect
from node.sessions.archive.links import ArchiveLinks
from node.sessions.archive.manage import LinkRequest, add_link
from node.sessions.archive.sending import deliver
from node.sessions.local_fallback import NodeCaller
from node.sessions.open_home import open_for_writing
from node.wallet.new_home import create_home
from pipeline.stream import Stream
from tests.bench.measure import run, spread
from tests.node.sessions.stored_sessions import store_session
from tests.pipeline.sessions import seal, terms

SMALLEST = {"sources": 2, "recordings": 4, "sizes_mb": (1,)}


def _new_node(path: Path) -> NodeCaller:
    caller = NodeCaller(Home(path), None)
    caller.secrets = create_home(caller.home, None)
    return caller


def _key(node: NodeCaller) -> str:
    return node.unlock().identity.public.hex()


def import_cost(folder: Path, rounds: int, size_mb: int) -> None:
    """Print the time and memory of importing one recording, and of verifying its bundle and copying it to disk."""
    folder.mkdir()
    lucid = [sys.executable, "-m", "node", "--home"]
    recorder, empty = _new_node(folder / "recorder"), _new_node(folder / "empty")
    with (folder / "input").open("wb") as file:
        file.writelines(os.urandom(10**6) for _ in range(size_mb))
    for words in (("record", "--input", "input"), ("export", "last", "--to", _key(empty), "--out", "bundle.tar")):
        subprocess.run([*lucid, str(recorder.home.path), *words], cwd=folder, check=True, capture_output=True)
    (folder / "input").unlink()
    shutil.rmtree(recorder.home.path)
    commands = {
        "import": [*lucid, "library", "import", "bundle.tar"],
        "verify": [*lucid, "library", "verify", "bundle.tar"],
        "copy": "cp --reflink=never bundle.tar library/copy && sync library/copy",
    }
    costs = {name: [] for name in commands}
    for _ in range(rounds):
        shutil.copytree(empty.home.path, folder / "library")
        for name, command in commands.items():
            os.sync()
            costs[name].append(run(command, cwd=folder, environment=dict(os.environ)))
        shutil.rmtree(folder / "library")
    ratios = [one.wall / (two.wall + three.wall) for one, two, three in zip(*costs.values(), strict=True)]
    times = ", ".join(f"{name} {spread([cost.wall for cost in each])} s" for name, each in costs.items())
    print(
        f"  {size_mb} MB: {times}; ratio {spread(ratios)}; import uses {max(c.rss_mb for c in costs['import']):.0f} MB"
    )
    shutil.rmtree(folder)


async def _record(node: NodeCaller, names: list[str], archive: str) -> None:
    """Store small sessions as a recorder would."""
    secrets = node.unlock()
    async with open_for_writing(node.home, node.home.config(), secrets) as opened:
        for name in names:
            params = terms(name)
            opening = replace(params.opening, identity=secrets.identity.public)
            secret = secrets.session_secret(opening.key_generation, opening.session)
            params = replace(params, opening=opening, identity=secrets.identity, secret=secret)
            made = seal(params, {Stream.VIDEO: [os.urandom(20_000)], Stream.AUDIT: [b"{}\n"]})
            opened.chunks.put_all((file, memoryview(data)) for file, data in made.files.items())
            ArchiveLinks(node.home.archive).mark("owed", archive, opening.session)
            await store_session(opened.store, made)


def _seconds(work: Callable[[], object]) -> float:
    began = time.perf_counter()
    work()
    return time.perf_counter() - began


def history_cost(folder: Path, rounds: int, sources: int, recordings: int) -> None:
    """Print the cost of collecting, and of an idle round on each side, with a hundredth of the history and with all."""
    (folder / "drop").mkdir(parents=True)
    office = _new_node(folder / "office")
    workstations = [_new_node(folder / str(number)) for number in range(sources)]
    for node in workstations:
        add_link(node.home, "to", LinkRequest(_key(office), "office", str(folder / "drop")))
        add_link(office.home, "from", LinkRequest(_key(node), node.home.path.name, str(folder / "drop")))
    stored = 0
    for each in (max(1, recordings // sources // 100), recordings // sources):
        for node in workstations:
            trio.run(_record, node, [f"{node.home.path.name} {number}" for number in range(stored, each)], _key(office))
        added, collecting_s = sources * (each - stored), 0.0
        while any(ArchiveLinks(node.home.archive).undelivered() for node in workstations):
            assert not any(result.problem for node in workstations for result in deliver(node))
            collecting_s += _seconds(lambda: collect(office))
        stored = each
        idle = [
            [_seconds(work) * 1000 for _ in range(rounds)]
            for work in (lambda: collect(office), lambda: deliver(workstations[0]))
        ]
        on_archive, on_source = (spread(each, "{:.1f}") for each in idle)
        print(
            f"  {sources} sources, {sources * each:,} recordings: {collecting_s / added * 1000:.0f} ms each; "
            f"an idle round takes {on_archive} ms on the archive, {on_source} ms on a source"
        )


def main(
    folder: Path, rounds: int, *, sources: int = 50, recordings: int = 10_000, sizes_mb: tuple[int, ...] = (200, 2000)
) -> None:
    """Run the benchmark and print its results."""
    with TemporaryDirectory(dir=folder) as name:
        for size_mb in sizes_mb:
            import_cost(Path(name, "import"), rounds, size_mb)
        history_cost(Path(name, "history"), rounds, sources, recordings)
