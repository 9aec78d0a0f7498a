"""The `sessions` listing: the newest page on a terminal, and combined filters by time, duration, state and text."""

import io
import os
import random
import subprocess
from collections.abc import Callable
from datetime import UTC, datetime
from itertools import combinations
from pathlib import Path
from typing import Any

import pytest
import trio

from consensus.signing import KeyPair
from node import cli
from node.home.data_directory import Home
from node.sessions import summaries
from node.sessions.open_home import open_store
from node.sessions.summaries import TABLE
from node.store import Delete, Key, Put
from pipeline.programs import python_command
from tests.bench.sessions import BEGAN_MS, EVERY_MS, fill
from tests.node.command_line import Typed
from tests.node.proofs.long_recordings import record_desktop

pytestmark = pytest.mark.component

COUNT = 30
Row = dict[str, Any]


def start_time(number: float) -> str:
    return f"{datetime.fromtimestamp((BEGAN_MS + number * EVERY_MS) / 1000, UTC):%Y-%m-%d %H:%M}"


@pytest.fixture
def many(home: Path, typed: Typed) -> list[Row]:
    """The rows of 30 sessions, an hour apart. Some have a label, a note or a hold."""
    trio.run(fill, Home(home), COUNT)
    rows: list[Row] = typed("sessions")[1]["sessions"]
    assert [row["started"] for row in rows] == [BEGAN_MS + number * EVERY_MS for number in range(COUNT)]
    for number, text in ((3, "Café  Zürich"), (7, "the bank"), (20, "CAFE two")):
        typed("label", rows[number]["session"], text)
    typed("note", rows[8]["session"], "paid at the café")
    typed("hold", rows[9]["session"], "--reason", "the bank's case")
    listed: list[Row] = typed("sessions")[1]["sessions"]
    return listed


FILTERS: dict[tuple[str, ...], Callable[[int, Row], bool]] = {
    ("--since", start_time(5.5)): lambda number, _: number >= 5,  # session 5 was still running
    ("--until", start_time(21)): lambda number, _: number <= 21,
    ("--on", f"{start_time(2)}..{start_time(25)}"): lambda number, _: 2 <= number <= 25,
    ("--longer-than", "39 min"): lambda _number, _row: True,
    ("--shorter-than", "40:01"): lambda _number, _row: True,
    ("--state", "sealed, open"): lambda _number, _row: True,
    ("--held",): lambda number, _: number == 9,
    ("--label", "cafe"): lambda number, _: number in {3, 20},
    ("--search", "THE BANK"): lambda number, _: number in {7, 9},
    ("--last", "12"): lambda _number, _row: True,
}


def test_filters_work_alone_and_combined(many: list[Row], typed: Typed) -> None:
    pairs = [*combinations(FILTERS, 1), *combinations(FILTERS, 2), tuple(FILTERS)]
    for chosen in random.Random(1).sample(pairs, 25):
        wanted = [row for number, row in enumerate(many) if all(FILTERS[one](number, row) for one in chosen)]
        words = [word for one in chosen for word in one]
        code, result, stderr = typed("sessions", *words)
        last = 12 if ("--last", "12") in chosen else COUNT
        assert (code, result["sessions"], result["more"]) == (0, wanted[-last:], len(wanted) > last), (words, stderr)
    for nothing in (["--longer-than", "40 min"], ["--state", "incomplete"], ["--until", "2001-02-03"]):
        assert typed("sessions", *nothing)[1]["sessions"] == []
    assert [row["session"] for row in typed("sessions", "--search", many[4]["session"][:10])[1]["sessions"]] == [
        many[4]["session"]
    ]


@pytest.mark.parametrize(
    ("words", "sentence"),
    [
        (("--state", "lost"), "'lost' is not one of open, sealed"),
        (("--last", "0"), "write a whole number from 1 to"),
        (("--all", "--last", "3"), "cannot be combined"),
        (("--since", "soon"), "'soon' is not a date"),
    ],
)
def test_invalid_filter_is_rejected(
    words: tuple[str, ...], sentence: str, home: Path, typed: Typed, capsys: pytest.CaptureFixture[str]
) -> None:
    stderr = ""
    with pytest.raises(SystemExit, match="2"):  # argparse raises SystemExit, the command returns a code
        code, _, stderr = typed("sessions", *words)
        raise SystemExit(code)
    assert sentence in stderr + capsys.readouterr().err


class Terminal(io.StringIO):
    """An output stream that claims to be a terminal."""

    def isatty(self) -> bool:
        return True


@pytest.mark.parametrize(("words", "count"), [((), 20), (("--all",), COUNT), (("--last", "3"), 3)])
def test_terminal_shows_only_newest_page_by_default(
    words: tuple[str, ...], count: int, many: list[Row], home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdout", Terminal())
    code = cli.main(["--home", str(home), "sessions", *words])
    shown = cli.sys.stdout.getvalue()  # type: ignore[attr-defined]
    assert code == 0
    listed = [line[:12] for line in shown.splitlines() if line[:12].strip() and line[0] in "0123456789abcdef"]
    assert listed == [row["session"][:12] for row in many[-count:]]
    assert (f"the newest {count}" in shown) == (count < COUNT)


def test_table_has_local_times_and_the_length_guests_and_gaps_of_the_player(home: Path) -> None:
    guest = KeyPair.from_seed(bytes(32))
    made = record_desktop(seconds=6, home=Home(home), pause_s=(2, 4), guest=guest)
    assert len(made.manifest.gaps) == 3, "one pause, in each stream"
    started = f"{datetime.fromtimestamp(made.opening.started / 1000 + 9 * 3600, UTC):%Y-%m-%d %H:%M:%S} JST"

    def printed(word: str) -> str:
        command = python_command("node", "--home", str(home), word)
        return subprocess.run(
            command, env=os.environ | {"TZ": "JST-9"}, capture_output=True, text=True, check=False
        ).stdout

    _, row, gaps = printed("sessions").splitlines()
    assert (row.split()[1:7], gaps) == ([*started.split(), "sealed", "0:06", "1"], "  1 gap")
    assert started in printed("status")


def test_listing_reads_only_the_records_it_needs(
    many: list[Row], typed: Typed, monkeypatch: pytest.MonkeyPatch
) -> None:
    read, real = list[Key](), summaries.read_row

    def noted(key: Key, value: bytes) -> summaries.Summary | None:
        read.append(key)
        return real(key, value)

    monkeypatch.setattr("node.sessions.records.read_row", noted)
    monkeypatch.setattr("node.sessions.records.load", None)
    assert typed("sessions", "--last", "3")[1]["sessions"] == many[-3:]
    assert len(read) == 4


@pytest.fixture
def damaged(many: list[Row], home: Path) -> Callable[[str], None]:
    """A function that damages the summaries as an older version, a newer version or an accident would."""

    async def harm(how: str) -> None:
        async with open_store(Home(home)) as store:
            keys = [key async for key, _ in store.scan(TABLE)]
            match how:
                case "older":
                    await store.commit([Delete(TABLE, key) for key in keys])
                case "some":
                    await store.commit([Delete(TABLE, key) for key in keys[::3]])
                case "newer":
                    await store.commit([Put(TABLE, key, b"\x81\x02") for key in keys])
                case _:
                    await store.commit([Put(TABLE, (5, bytes(32)), b"")])

    return lambda how: trio.run(harm, how)


@pytest.mark.parametrize("how", ["older", "some", "newer", "orphan"])
def test_listing_is_correct_with_missing_or_invalid_summaries(
    how: str, many: list[Row], typed: Typed, damaged: Callable[[str], None], home: Path
) -> None:
    damaged(how)
    assert typed("sessions")[1]["sessions"] == many, "from the records"
    assert typed("sessions", "--last", "2")[1]["sessions"] == many[-2:]
    assert typed("recover")[0] == 0
    assert typed("sessions")[1]["sessions"] == many, "and the summaries are made again"
