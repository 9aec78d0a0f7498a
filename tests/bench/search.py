"""Benchmark of search: the share of on-screen words that are found, the cost of indexing, and the time of a search.

Searches go to a daemon with 10,000 labelled sessions. Their index is synthetic, with as much text in each hour as the
office workload produces.
"""

import io
import os
import random
import signal
import statistics
import string
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import redirect_stderr, redirect_stdout
from functools import partial
from itertools import accumulate
from pathlib import Path
from typing import Final

import trio

from consensus.ids import SessionId
from node.control.client import ask
from node.home.data_directory import Home
from node.search.calls import SEARCH, SearchArguments
from node.search.index_files import IndexedSession, SearchEntry, SearchIndexFiles, encode_part
from node.search.matching import SearchQuery
from node.sessions.calls import LABEL, SessionTextArguments
from node.sessions.index.annotations import Annotations
from node.sessions.open_home import open_for_writing
from node.sessions.read_home import open_for_reading
from node.sessions.records import sessions
from node.wallet.passphrases import unlock
from pipeline.child import child
from tests.bench.measure import cpu_of, run, table
from tests.bench.office_work import ACTIVITIES, BRIEF_ACTIVITIES
from tests.bench.search_scenes import (
    TERMINALS,
    known_lines,
    lucid_command,
    record_browser,
    record_office,
    record_terminal,
)
from tests.bench.sessions import fill
from tests.system.homes import poll_until, typed_here

SESSIONS_PER_HOUR: Final = 10
TEXTS: Final = 200
"""The number of different texts, which the sessions use in turn."""
AFTER_CHANGE: Final = "the first search after a session has changed"
RARE: Final = "ssh db7.example.org; open INV-2031-004711"
"""A line that only the oldest session has, so that a search must consider all others."""
SMALLEST: Final = {"lines": 4, "durations": BRIEF_ACTIVITIES, "session_count": 10}


def _new_home(path: Path) -> Home:
    with redirect_stdout(io.StringIO()), redirect_stderr(io.StringIO()):
        typed_here(path, "init", "--insecure-plaintext-keys")
    Home(path).write_settings({"search_index": True, "web_listen": ""})
    return Home(path)


def _index(home: Home) -> tuple[float, list[SearchEntry]]:
    """Index a data directory with one session, and return the CPU seconds of the command and the entries."""
    cost = run(lucid_command(home, "search", "--index"), cwd=home.path, environment=dict(os.environ))
    files = SearchIndexFiles(home.search, unlock(home, None).masters)
    (session,) = home.search.sessions()
    parts = range(len(files.summary(session).filters))
    entries = [entry for number in parts for entry in files.find_in_part(session, number, SearchQuery("", {}))]
    return cost.cpu, [entry for entry in entries if entry.kind == "screen"]


def _share_found(home: Home, lines: Sequence[str]) -> list[str]:
    """Return the number of different words of three or more characters, and the share that a search finds."""
    folded = "\n".join(entry.folded() for entry in _index(home)[1])
    words = {word.strip(string.punctuation).lower() for line in lines for word in line.split()}
    matches = [SearchQuery(word, {}).matches(folded, on_screen=True) for word in words if len(word) >= 3]
    return [str(len(matches)), f"{statistics.mean(matches):.1%}"]


async def _record_scenes(folder: Path, lines: int) -> dict[str, tuple[Home, list[str]]]:
    recorders = {name: partial(record_terminal, options=options) for name, options in TERMINALS.items()}
    recorders["Chromium, 16 px light and 13 px dark"] = record_browser
    scenes = {name: (_new_home(folder / str(seed)), known_lines(seed)[:lines]) for seed, name in enumerate(recorders)}
    async with trio.open_nursery() as nursery:
        for name, record in recorders.items():
            nursery.start_soon(record, *scenes[name])
    return scenes


def _synthetic_texts(
    rng: random.Random, vocabulary: Sequence[str], characters: int, texts: int
) -> list[list[SearchEntry]]:
    """Return the entries of each text. Words follow Zipf's law, and one in ten is a random number."""
    weights = [*accumulate(1 / rank for rank in range(1, len(vocabulary) + 1))]

    def screen(ms: int) -> SearchEntry:
        lines = (
            f"{' '.join(rng.choices(vocabulary, cum_weights=weights, k=9))} {rng.randrange(10**6)}" for _ in range(10)
        )
        return SearchEntry(ms, "screen", "\n".join(lines))

    count = characters // len(screen(0).text)
    return [[screen(4000 * number) for number in range(count)] for _ in range(texts)]


async def _fill_index(home: Home, texts: Sequence[list[SearchEntry]], session_count: int) -> None:
    await fill(home, session_count)
    secrets = unlock(home, None)
    with open_for_reading(home.records) as reader:
        listed = sessions(reader)
    files = SearchIndexFiles(home.search, secrets.masters)
    parts = [encode_part(text) for text in texts]
    oldest = encode_part([*texts[0], SearchEntry(0, "screen", RARE)])
    for number, session in enumerate(listed):
        bits, content = parts[number % TEXTS] if number else oldest
        home.search.ensure(session)
        files.write_part(session, 0, content)
        files.write_summary(session, IndexedSession(0, True, None, "", (bits,)))

    def label(number: int, session: SessionId):
        return lambda index: index.label(session, f"support case {number}")

    async with open_for_writing(home, home.config(), secrets) as opened:
        annotations = Annotations(opened.store, opened.chunks, secrets)
        await annotations.edit(*(label(number, session) for number, session in enumerate(listed)))


async def _time_searches(home: Home, queries: Mapping[str, Sequence[str]], session_count: int) -> list[list[str]]:
    """Return the daemon's mean CPU time for each group of queries, and its memory afterwards."""
    rows = []
    async with child(lucid_command(home, "run", "--standalone"), ending=signal.SIGTERM) as daemon:
        await poll_until(home.path, lambda _status: True)
        before_mb = after_mb = _resident_mb(daemon.pid)
        for name, group in queries.items():
            if name == AFTER_CHANGE:
                after_mb = _resident_mb(daemon.pid)  # an edit loads the whole session index
                session = min(home.search.sessions()).hex()
                await trio.to_thread.run_sync(ask, home.path, LABEL, SessionTextArguments(session=session, text="new"))
                home.search.touch()
            before = cpu_of(daemon.pid)
            for query in group:
                search = partial(ask, home.path, SEARCH, SearchArguments(query=query, content=True))
                results = await trio.to_thread.run_sync(search)
                assert results["index"]["indexed"] == session_count
            took = (cpu_of(daemon.pid) - before) / len(group)
            rows.append([name, f"{1000 * took:.0f}", str(len(results["sessions"]))])
        return [*rows, ["additional memory, MB", f"{after_mb - before_mb:.0f}", ""]]


def _resident_mb(pid: int) -> float:
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmRSS:")[2].split()[0]) / 1000


def measure_searches(folder: Path, characters_per_hour: int, session_count: int) -> list[list[str]]:
    """Build the large index, and return the table of search times."""
    rng = random.Random(37)
    letters = "eeeeeetttttaaaaooooiiiinnnnsssshhhrrrddllccuummwffggyppbvk"
    vocabulary = ["".join(rng.choices(letters, k=rng.randint(2, 10))) for _ in range(100_000)]
    texts = _synthetic_texts(rng, vocabulary, characters_per_hour // SESSIONS_PER_HOUR, min(TEXTS, session_count))
    home = _new_home(folder / "many")
    trio.run(_fill_index, home, texts, session_count)
    queries = {
        "the first search after a start": ["db7.example.org"],
        "a host name or invoice number in the oldest session": ["db7.example.org", "INV-2031-004711"] * 2,
        "a label": ["case 4711"] * 4,
        "a frequent word": vocabulary[:5],
        "a rare word": vocabulary[-10:],
        "two words": [f"{vocabulary[rank]} {vocabulary[10 * rank]}" for rank in range(100, 110)],
        "an absent word of four letters": ["zinc", "jazz", "quay", "axle", "oxen"],
        "a random number of six digits": [str(rng.randrange(10**5, 10**6)) for _ in range(10)],
        AFTER_CHANGE: ["db7.example.org"],
    }
    rows = trio.run(_time_searches, home, queries, session_count)
    stored = sum(file.stat().st_size for file in home.search.path.rglob("*") if file.is_file())
    head = [
        f"{session_count // SESSIONS_PER_HOUR} hours in {session_count} sessions",
        "CPU, ms",
        "sessions found by the last query",
    ]
    return [head, *rows, ["size on disk, MB", f"{stored / 1e6:.0f}", ""]]


def measure_indexing(folder: Path, durations: dict[str, int]) -> tuple[list[list[str]], int]:
    """Return the table of the cost of indexing office work, and its characters per hour."""
    office = _new_home(folder / "office")
    seconds = record_office(office, durations)
    cpu, entries = _index(office)
    characters = round(sum(len(entry.text) for entry in entries) * 3600 / seconds)
    head = [f"office work, scaled from {seconds:.0f} s", "CPU-minutes per hour", "characters per hour"]
    return [head, ["indexing", f"{cpu * 60 / seconds:.1f}", f"{characters:,}"]], characters


def measure_words(folder: Path, lines: int) -> list[list[str]]:
    """Return the table of the words that are found in real recordings."""
    scenes = trio.run(_record_scenes, folder, lines)
    return [["visible for 10 s", "words", "found"], *([name, *_share_found(*scene)] for name, scene in scenes.items())]


def main(
    folder: Path, _rounds: int, *, lines: int = 60, durations: dict[str, int] = ACTIVITIES, session_count: int = 10_000
) -> None:
    """Run the benchmark and print its results."""
    with tempfile.TemporaryDirectory(dir=folder) as name:
        table(measure_words(Path(name), lines))
        indexing, characters = measure_indexing(Path(name), durations)
        table(indexing)
        table(measure_searches(Path(name), characters, session_count))
