"""The `search` command without a daemon: indexing with the real Tesseract, finding, paging, and the index's life."""

import os
import subprocess
import sys
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio

from consensus.encoding import decode, encode
from consensus.ids import SessionId
from node.backup.source import BackupSource
from node.cli import main
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.search.index_files import SearchEntry, SearchIndexFiles
from node.search.indexer import SHARE_WHILE_RECORDING, SearchIndexer, _throttle
from node.search.languages import check_ocr, language_tag, locale_languages
from node.sessions.recording.journal_lock import recording_lock
from node.store.chunks.files import ChunkFiles
from node.text.console import format_time
from node.text.ordinary_text import fold_accents
from node.wallet.passphrases import unlock
from pipeline.child import child
from pipeline.proofs.manifest import Participant, Role
from tests.node.command_line import Typed
from tests.node.search.recordings import GUEST, add_session, event, video
from tests.pipeline.sessions import STARTED
from tests.system.waiting import within

pytestmark = pytest.mark.component

TRAIL = (
    event(1, "guest", node=GUEST, watches=False),
    event(2, "name", node=GUEST, name="Ann"),
    event(3, "upload", node=GUEST, name="Setup.exe", size=5, digest="00"),
    event(4, "focus", pid=1, title="Quarterly report", **{"class": "Gimp"}),
    event(5, "focus", pid=None, **{"class": None}),
    event(6, "program", name="rsync", pid=2),
    event(7, "file", path="/etc/shadow", name="cat", pid=3, write=False),
    event(8, "file", path="/etc/shadow", name="cat", pid=4, write=False),
    event(9, "chat", node="owner", text="please stop"),
    b'{"k":"chat","te',
)


def add(home: Path, name: str, *args: Any, **options: Any) -> str:
    return trio.run(partial(add_session, Home(home), name, *args, **options)).opening.session.hex()


def hits(typed: Typed, *words: str) -> list[tuple[str, int | None, str]]:
    code, results, error = typed("search", *words)
    assert code == 0, error
    hits = [hit for session in results["sessions"] for hit in session["hits"]]
    return [(hit["kind"], hit["second"] and int(hit["second"]), hit["snippet"]) for hit in hits]


def index(typed: Typed) -> int:
    assert typed("search", "--on")[0] == 0
    code, outcome, error = typed("search", "--index")
    assert code == 0, error
    return outcome["indexed"]


def test_everything_is_found_once_the_index_is_on(home: Path, typed: Typed, capsys: pytest.CaptureFixture[str]) -> None:
    screens = {0: "Dear customer\nyour order has shipped", 20: "ssh db7.example.org\nInvoice 4711 is overdue"}
    session = add(home, "one", video(screens), TRAIL)
    add(home, "open", close=False)
    typed("label", session, "Monday's invoice run")
    typed("note", session, "Überweisung prüfen")
    assert hits(typed, "INVOICE") == [("label", None, "Monday's invoice run")]
    assert hits(typed, "uberweis") == [("note", None, "Überweisung prüfen")]
    assert typed("search", "--index")[0] == 2
    assert not Home(home).search.path.exists()

    assert index(typed) == 1
    assert hits(typed, "invoice", "4711") == [("screen", 20, "Invoice 4711 is overdue")]
    assert hits(typed, "7.EXAMPLE", "--kind", "screen") == [("screen", 20, "ssh db7.example.org")]
    assert hits(typed, "customer", "shipped") == [("screen", 0, "Dear customer\nyour order has shipped")]
    assert hits(typed, "customer", "overdue") == []
    assert hits(typed, "ann") == [("guest", 2, ""), ("file", 3, "Setup.exe")]
    assert hits(typed, "ann", "setup") == [("file", 3, "Setup.exe")]
    PeerNames(Home(home).names).set(GUEST, "Accountant")
    assert hits(typed, "accountant") == hits(typed, GUEST) == [("guest", 1, ""), *hits(typed, "ann")]
    assert hits(typed, "gimp") == [("application", 4, "Gimp")]
    assert hits(typed, "quarterly") == [("window", 4, "Quarterly report")]
    assert hits(typed, "rsync") == [("application", 6, "rsync")]
    assert hits(typed, "/etc/") == [("file", 7, "/etc/shadow")]
    assert hits(typed, "stop") == [("chat", 9, "please stop")]
    results = typed("search", "4711")[1]
    (hit,) = results["sessions"][0]["hits"]
    assert (hit["url"], hit["at"]) == (f"/play/{session}?t=20.01", STARTED + 20_000)
    assert [results["index"][name] for name in ("indexed", "unindexed", "open")] == [1, 1, 1]

    assert main(["--home", str(home), "search", "4711"]) == 0
    text = capsys.readouterr().out
    assert all(part in text for part in ("0:20  screen", "Only the recording is proof", "1 not closed"))
    stored = b"".join(file.read_bytes() for file in Home(home).search.path.rglob("*") if file.is_file()).lower()
    assert [word for word in (b"invoice", b"setup", b"shadow") if word in stored] == []
    assert Home(home).search.path in BackupSource.of(Home(home)).excluded


def test_pages_list_every_session_and_every_hit_once(home: Path, typed: Typed) -> None:
    trail = [event(second, "program", name=f"job{second}", pid=1) for second in range(5)]
    sessions = [add(home, str(number), trail=trail) for number in range(3)]
    assert index(typed) == 3

    def pages(*words: str) -> list[list[dict[str, Any]]]:
        pages = [typed("search", "job", "--limit", "2", *words)[1]]
        while after := pages[-1]["next"]:
            pages.append(typed("search", "job", "--limit", "2", "--after", after, *words)[1])
        return [page["sessions"] for page in pages]

    first, second = pages()
    assert [each["session"] for each in first + second] == sorted(sessions, reverse=True)
    assert {(len(each["hits"]), each["more"]) for each in first + second} == {(3, True)}
    listed = [[hit["snippet"] for hit in page[0]["hits"]] for page in pages("--session", sessions[0][:8])]
    assert listed == [["job0", "job1"], ["job2", "job3"], ["job4"]]
    for wrong in (("--after", "x"), ("--limit", "1001"), ("--session", "zz"), ("--on",)):
        assert typed("search", "job", *wrong)[0] == 2


def test_the_index_survives_key_rotation_and_goes_with_its_session_or_the_setting(home: Path, typed: Typed) -> None:
    directory = Home(home).search
    old = add(home, "old", trail=TRAIL)
    index(typed)
    assert typed("keys", "rotate")[0] == 0
    new = add(home, "new", trail=TRAIL)
    assert index(typed) == 1
    assert len(hits(typed, "rsync")) == 2
    first_key_only = SearchIndexFiles(directory, unlock(Home(home), None).masters[:1])
    assert first_key_only.summary(SessionId(bytes.fromhex(new))) is None

    assert typed("delete", old, "--yes")[0] == 0
    assert not (directory.path / old).exists()
    assert (len(hits(typed, "rsync")), index(typed)) == (1, 0)
    assert typed("search", "--rebuild")[1]["indexed"] == 1
    assert typed("search", "--off")[0] == 0
    assert not directory.path.exists()
    assert hits(typed, "rsync") == []


@pytest.mark.parametrize("name", ["summary", "0"])
def test_a_damaged_index_is_reported_as_waiting_and_rebuilt(name: str, home: Path, typed: Typed) -> None:
    file = Home(home).search.path / add(home, "one", trail=TRAIL) / name
    index(typed)
    file.write_bytes(file.read_bytes()[:-1])
    results = typed("search", "rsync")[1]
    assert (results["sessions"], results["index"]["waiting"]) == ([], 1)
    assert index(typed) == len(hits(typed, "rsync")) == 1


@pytest.mark.parametrize("name", ["summary", "0", "../revision"])
def test_an_unreadable_file_leaves_the_rest_searchable(name, home, typed):
    file = Home(home).search.path / add(home, "one", trail=TRAIL) / name
    intact = add(home, "two", trail=TRAIL)
    index(typed)
    file.unlink()
    file.mkdir()  # root could read a file without permissions
    if name != "../revision":
        code, results, error = typed("search", "rsync")
        assert (code, results["incomplete"], "incomplete" in error) == (3, True, True)
        assert [session["session"] for session in results["sessions"]] == [intact]
        assert str(file) in results["index"]["failures"][0]["reason"]
        assert hits(typed, "rsync", "--session", intact)
        assert typed("search", "--rebuild")[0] == 0
    assert len(hits(typed, "rsync")) == 2


def test_a_missing_chunk_fails_one_session_until_it_is_back(home: Path, typed: Typed) -> None:
    made = trio.run(add_session, Home(home), "broken")
    add(home, "intact")
    (chunk,) = made.chunks
    ChunkFiles(Home(home).chunks).delete(chunk.file)
    typed("search", "--on")
    code, outcome, error = typed("search", "--index")
    assert (code, outcome["indexed"], "a chunk is missing" in error) == (3, 1, True)
    (failure,) = typed("search")[1]["index"]["failures"]
    assert (failure["sessions"], failure["newest"]) == (1, made.opening.session.hex())
    ChunkFiles(Home(home).chunks).put(chunk.file, memoryview(made.files[chunk.file]))
    assert index(typed) == 1
    assert typed("search")[1]["index"]["unindexed"] == 0


def test_missing_ocr_is_explained_and_events_are_still_indexed(
    home: Path, typed: Typed, monkeypatch: pytest.MonkeyPatch
) -> None:
    add(home, "one", video({0: "hello"}), TRAIL)
    Home(home).write_settings({"search_languages": "eng not_installed"})
    assert [*check_ocr(Home(home))] == []
    assert "install tesseract-ocr-not-installed`" in typed("search", "--on")[2]
    monkeypatch.setenv("PATH", os.devnull)
    code, _, error = typed("search", "--index")
    assert (code, "tesseract is not installed" in error) == (3, True)
    assert [finding.code for finding in check_ocr(Home(home))] == ["tesseract.missing"]
    results = typed("search", "rsync")[1]
    assert (len(results["sessions"]), results["index"]["waiting"]) == (1, 1)
    assert "apt-get install tesseract-ocr" in results["index"]["ocr_problem"]


def test_an_interrupted_run_resumes_where_it_stopped(home: Path, typed: Typed) -> None:
    add(home, "long", video({0: "apple", 400: "banana", 500: "cherry"}))
    typed("search", "--on")

    def interrupt(line: str) -> None:
        if "8:20 of" in line:
            raise InterruptedError

    def run(report: Any) -> None:
        trio.run(SearchIndexer(Home(home), unlock(Home(home), None), report).run)

    with pytest.raises(Exception, match="cannot be written"):
        run(interrupt)
    assert (hits(typed, "banana"), hits(typed, "cherry")) == ([("screen", 400, "banana")], [])
    lines = list[str]()
    run(lines.append)
    assert [line for line in lines if "0:00 of" in line] == []
    assert [hits(typed, word) for word in ("apple", "banana", "cherry")] == [
        [("screen", 0, "apple")],
        [("screen", 400, "banana")],
        [("screen", 500, "cherry")],
    ]


def test_a_session_that_is_deleted_during_indexing_leaves_nothing(home: Path, typed: Typed) -> None:
    session = add(home, "one", video({0: "secret"}), TRAIL)
    typed("search", "--on")

    def delete(line: str) -> None:
        if "0:00 of" in line:
            command = [sys.executable, "-P", "-m", "node", "--home", str(home), "delete", session, "--yes"]
            subprocess.run(command, check=True, capture_output=True)

    assert trio.run(SearchIndexer(Home(home), unlock(Home(home), None), delete).run) == (0, [])
    assert Home(home).search.sessions() == set()


async def test_the_reader_is_stopped_while_a_recording_runs(home: Path) -> None:
    indexer = SearchIndexer(Home(home), unlock(Home(home), None))
    assert indexer._cpu_share() == 1
    with recording_lock(Home(home).journals.ensure(SessionId(bytes(32)))):
        assert indexer._cpu_share() == SHARE_WHILE_RECORDING
        async with child(["sleep", "600"]) as running, trio.open_nursery() as nursery:
            nursery.start_soon(_throttle, running, indexer._cpu_share)
            for state in ("T", "S"):
                with within(lambda: "the process was not stopped and continued"):
                    while Path(f"/proc/{running.pid}/stat").read_text().rpartition(") ")[2][0] != state:
                        await trio.sleep(0.01)
            nursery.cancel_scope.cancel()


def test_german_text_and_numbers_are_found_with_english_alone(home: Path, typed: Typed) -> None:
    text = "Frau Müller: Kündigung und Gebühren\nGröße der Hauptstraße, $12,500.00\nDE89 3704 0044 0532 0130 00"
    add(home, "one", video({0: text}))
    Home(home).write_settings({"search_languages": "eng"})
    index(typed)
    words = ('"Frau Müller"', "Kündigung", "Gebühren", "Größe", "Hauptstraße", "12500", "DE89370400440532013000")
    assert [kind for kind, _, _ in hits(typed, *words)] == ["screen"]


@pytest.mark.parametrize(
    ("variables", "tags"),
    [
        ({"LANG": "C.UTF-8"}, []),
        ({"LANG": "de_AT.UTF-8", "LC_MESSAGES": "pl_PL"}, ["pl"]),
        ({"LC_MESSAGES": "pl_PL", "LC_ALL": "sr_RS@latin"}, ["sr-Latn"]),
        ({"LANGUAGE": "zh_TW:xx:zh_CN:nb", "LANG": "zh_SG.UTF-8"}, ["zh-Hant", "zh-Hans", "no"]),
    ],
)
def test_languages_follow_the_locale(variables: dict[str, str], tags: list[str], monkeypatch) -> None:
    for name in ("LANGUAGE", "LC_ALL", "LC_MESSAGES", "LANG"):
        monkeypatch.setenv(name, variables.get(name, ""))
    assert [*map(language_tag, locale_languages())] == tags


def test_a_new_language_indexes_sessions_again(home: Path, typed: Typed, tmp_path: Path, monkeypatch) -> None:
    def status() -> list[object]:
        return [typed("search")[1]["index"][name] for name in ("languages", "missing_languages", "waiting")]

    listed = subprocess.run(["tesseract", "--list-langs"], capture_output=True, text=True, check=True).stdout
    english = Path(listed.split('"')[1], "eng.traineddata")
    (tmp_path / english.name).symlink_to(english)
    for name, value in {"TESSDATA_PREFIX": str(tmp_path), "LANGUAGE": "de", "LC_ALL": "C.UTF-8"}.items():
        monkeypatch.setenv(name, value)
    made = trio.run(add_session, Home(home), "one", video({0: "apple"}))
    assert (index(typed), status()) == (1, [["eng"], ["deu"], 0])
    (tmp_path / "deu.traineddata").symlink_to(english)
    assert status() == [["eng", "deu"], [], 1]

    (chunk,) = made.chunks
    ChunkFiles(Home(home).chunks).delete(chunk.file)
    assert (typed("search", "--index")[0], hits(typed, "apple")) == (3, [("screen", 0, "apple")])
    ChunkFiles(Home(home).chunks).put(chunk.file, memoryview(made.files[chunk.file]))
    assert (index(typed), index(typed), hits(typed, "apple")) == (1, 0, [("screen", 0, "apple")])
    Home(home).write_settings({"search_languages": "eng"})
    assert (index(typed), status()) == (0, [["eng"], [], 0])


def test_an_index_with_earlier_folding_is_searched_and_then_folded_again(home: Path, typed: Typed, monkeypatch) -> None:
    session = SessionId(
        bytes.fromhex(add(home, "one", trail=[event(1, "chat", node="owner", text="Łódź 12,500 계약서")]))
    )
    with monkeypatch.context() as patch:
        patch.setattr(SearchEntry, "folded", lambda entry: fold_accents(entry.text))
        index(typed)
    files = SearchIndexFiles(Home(home).search, unlock(Home(home), None).masters)
    files._write(session, "summary", encode(decode(files._read(session, "summary"))[:5]))
    assert [len(hits(typed, word)) for word in ("Łódź", "계약", "lodz", "12500")] == [1, 1, 0, 0]
    index(typed)
    assert [len(hits(typed, word)) for word in ("Łódź", "계약", "lodz", "12500")] == [1, 1, 1, 1]


def test_the_name_in_a_title_is_found_without_the_index(home: Path, typed: Typed) -> None:
    guests = [Participant(Role.CLIENT, bytes.fromhex(GUEST), bytes(64))]
    visited = add(home, "visited", trail=TRAIL, guests=guests)
    assert (hits(typed, "ann"), hits(typed, "setup.exe")) == ([("guest", None, "Ann")], [])
    assert hits(typed, "ann", "--kind", "label") == []
    assert typed("delete", visited, "--yes")[0] == 0
    assert hits(typed, "ann") == []


def test_a_named_guest_is_found_without_the_index_and_within_dates(home: Path, typed: Typed) -> None:
    guests = [
        Participant(Role.CLIENT, bytes(32), bytes(64)),
        Participant(Role.OBSERVER, bytes.fromhex(GUEST), bytes(64)),
    ]
    visited = add(home, "visited", trail=TRAIL[:1], guests=guests)
    add(home, "other", guests=guests[:1])
    PeerNames(Home(home).names).set(GUEST, "Zoë Smith")
    (session,) = typed("search", "smith", "zoe")[1]["sessions"]
    assert (session["session"], [hit["guest"] for hit in session["hits"]]) == (visited, [GUEST])
    assert hits(typed, "smith", "ann") == hits(typed, "smith", "--kind", "note") == []
    before, day, after = (format_time(STARTED + days * 86_400_000)[:10] for days in (-1, 0, 1))
    ranges = [("--since", day, "--until", day), ("--since", after), ("--until", before)]
    assert [len(hits(typed, "smith", *options)) for options in ranges] == [1, 0, 0]
    index(typed)
    assert hits(typed, "smith") == [("guest", 1, "")]
