"""Excerpts through `export`, `verify`, `extract` and `node.api`."""

import io
import json
import re
import subprocess
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import av
import pytest

from node import api
from node.cli import main
from node.exits import UsageError
from node.sessions.export.playback import Recording
from node.sessions.local import LocalSessions
from pipeline.proofs.archive import entries
from pipeline.proofs.timestamps import MANIFEST
from pipeline.stream import Stream
from tests.node.proofs.long_recordings import markers, record_desktop
from tests.pipeline.authorities import CA, TIME_STAMPING, certify, stamp
from tests.pipeline.sessions import archived
from tests.released.archives import check_out_program
from tests.vectors.make_exhibit import DIRECTORY as EXHIBITS

pytestmark = pytest.mark.component
EXPORT = ("export", "last", "--playable-passphrase-file", "passphrase")
ACCEPT = ("--excerpt", "--passphrase-file", "passphrase")


@pytest.fixture(autouse=True)
def _in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def made(home):
    return record_desktop(seconds=60, home=api.Home(home), key_s=10, chunk_s=35, resize_s=25)


def frame_times(name):
    with av.open(name) as video:
        return [round(frame.time, 1) for frame in video.decode(video=0)]


def test_excerpt_is_previewed_exported_and_outlives_its_session(made, home, typed, capsys):
    root = certify("Root", None, CA)
    Path("root.pem").write_bytes(root.pem)
    token = stamp(certify("TSA", root, TIME_STAMPING), made.signed_manifest())
    LocalSessions.of(api.Home(home)).timestamps.add(
        made.opening.session, MANIFEST, "tsa", made.signed_manifest(), token
    )
    export = (*EXPORT, "--include", "0:05-end", "--withhold", "0:22-0:27", "--in-page", "--out", "excerpt.html")
    preview = typed(*export, "--dry-run")[1]["excerpt"]
    assert preview["disclosed"]["video"] == [[10_000, 20_000], [30_000, 60_000]]
    assert not Path("excerpt.html").exists()
    assert typed(*export)[1]["excerpt"] == preview
    log = json.dumps(typed("log")[1])
    assert '"withhold": "0:22-0:27"' in log
    assert '"disclosed": "0:10 to 0:20, 0:30 to 1:00"' in log
    assert typed("delete", made.opening.session.hex(), "--yes")[0] == 0
    assert typed("export", made.opening.session.hex(), *export[2:])[1]["error_id"] == "session_deleted"

    verify = ["--home", "none", "verify", "excerpt.html", *ACCEPT, "--require", "signer", "--require", "timestamped"]
    assert main([*verify, "--signer", made.opening.identity.hex(), "--timestamp-root", "root.pem"]) == 0
    verdict = capsys.readouterr().out
    assert re.match(
        r"Excerpt: 0:10 to 0:20, 0:30 to 1:00 of 1:00 \(\d s less sound, \d+ s less audit trail\), unch", verdict
    )
    assert re.findall(r"WITHHELD (\w+) 0:00 to ", verdict) == ["picture", "sound", "trail"]
    assert (
        typed("extract", "excerpt.html", *ACCEPT, "--out", "a.mp4")[1]["excerpt"]["disclosed"] == preview["disclosed"]
    )
    assert frame_times("a.mp4") == [half / 2 for half in (*range(20), *range(40, 100))]
    assert b"WITHHELD: 0:20 to 0:30" in Path("a.mp4").read_bytes()
    assert typed("extract", "excerpt.html", *ACCEPT, "--stream", "audit", "--out", "trail")[0] == 0
    assert {json.loads(line)["k"] for line in Path("trail").read_text().splitlines()} == {"focus"}
    assert min(markers(Stream.AUDIT, Path("trail").read_bytes())) >= 30_000


def test_excerpt_is_accepted_only_on_request_and_only_unchanged(made, home, typed):
    auditor = api.Home(Path("auditor"))
    key = api.create_home(auditor, None).identity.public.hex()
    assert typed("export", "last", "--include", "0-end", "--to", key, "--out", "all.tar")[0] == 0
    code, verdict, _ = typed("verify", "all.tar")
    assert (code, verdict["valid"], verdict["ok"]) == (1, False, False)
    code, refusal, _ = typed("extract", "all.tar", "--out", "a.mp4")
    assert (code, "add --excerpt" in refusal["error"]) == (1, True)
    assert f"encrypted for {key}" in typed("verify", "all.tar", "--excerpt")[1]["error"]
    request = api.VerifyRequest("all.tar", excerpt=True)
    assert not api.verify(replace(request, excerpt=False), auditor).valid
    assert not api.verify(replace(request, require=("chunks",)), auditor)
    assert api.verify(request, auditor).excerpt.headline == "Excerpt: 0:00 to 1:00 of 1:00"

    *files, (name, last) = ((each.name, bytes(each.data)) for each in entries(memoryview(Path("all.tar").read_bytes())))
    Path("all.tar").write_bytes(archived([*files, (name, last[:-1] + bytes([last[-1] ^ 1]))]))
    changed = api.verify(request, auditor)
    assert (changed.valid, changed.excerpt) == (False, None)
    assert main(["--home", "auditor", "extract", "all.tar", "--excerpt", "--out", "a.mp4"]) == 1
    assert not Path("a.mp4").exists()


def test_mistakes_and_failed_checks_write_nothing(made, typed, monkeypatch):
    for options, cause in {
        "--withhold 1:30-2:00": "ends at 1:00",
        "--withhold 0-end": "everything is withheld",
        "--include 0-0:20 --include 0:41-0:49": "nearest usable span is 0:40-0:50",
        "--withhold 0-0:30,0:30-end": "everything is withheld",
        "--include 0-end --with-chunks": "omit --with-chunks",
        "--include 0-end --page --remarks": "--remarks",
        "--dry-run": "add --include",
    }.items():
        code, result, _ = typed(*EXPORT, *options.split(), "--out", "part.tar")
        assert (code, cause in result["error"]) == (2, True), result
    decrypt = Recording.decrypt_chunk
    monkeypatch.setattr(Recording, "decrypt_chunk", lambda *args: decrypt(*args).replace(b"secret", b"forged"))
    assert "would fail verification" in typed(*EXPORT, "--include", "0-0:20", "--out", "part.tar")[1]["error"]
    assert not [*Path().glob("*part*")]


def test_exclude_withholds_and_only_a_dry_run_needs_no_file(made, home, typed, capsys):
    export = (*EXPORT, "--exclude", "0:22-0:27", "--in-page")
    assert typed(*export, "--dry-run")[1]["excerpt"]["withheld"] == [[20_000, 30_000]]
    for options, cause in {"": "required: --out", "--from 0:10 --to 0:20": "write --include"}.items():
        with pytest.raises(SystemExit, match="2"):
            typed(*export, *options.split())
        assert cause in capsys.readouterr().err
    assert not [*Path().glob("*.html")]
    assert main(["--home", str(home), *export, "--out", "part.html"]) == 0
    assert "Watch these spans before you send it" in capsys.readouterr().out


def test_times_of_day_are_echoed_in_both_forms_and_dropped_events_are_named(made, home, capsys):
    export = ["--home", str(home), *EXPORT, "--dry-run", "--include"]
    assert main([*export, "22:13:35-22:14:05"]) == 2
    assert "write '22:13:35-22:14:05 UTC'" in capsys.readouterr().err
    assert main([*export, "23:13:35-23:14:05 Europe/Berlin"]) == 0
    printed = capsys.readouterr()
    assert "chosen   0:14 to 0:44; cuts round inwards\n           2023-11-14 23:13:35-23:14:05 UTC+01:00" in printed.out
    assert re.search(r"Rounding leaves out \d+ events? .* add --include '2023-11-14 [\d:-]+ UTC\+01:00', ", printed.err)
    (wider,) = re.findall(r"the picture for \d+ of the 30 s that you chose, .* add --include '(.*)', ", printed.err)
    assert main([*export, wider]) == 0
    assert "picture  0:10 to 0:50" in capsys.readouterr().out
    assert main([*export, "22:13:35-22:13:38 UTC"]) == 2
    (usable,) = re.findall(r"the nearest usable span is (2023-11-14 .* UTC)", capsys.readouterr().err)
    assert main([*export, usable]) == 0


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        ("--include 10:50-10:51 local", "local: if the value of --include has spaces, put it in quotation marks"),
        ("--include 0:10-0:30", "an excerpt needs its own passphrase"),
        ("--page", "To allow that, export it with --playable"),
        ("--exhibit", "an exhibit needs its own passphrase"),
    ],
)
def test_advice_fits_what_was_asked_for(made, home, capsys, words, advice):
    with suppress(SystemExit):
        main(["--home", str(home), "export", "last", "--out", "part.zip", *words.split()])
    assert advice in "".join(capsys.readouterr())


def test_extract_says_that_its_video_is_not_the_file_of_the_exhibit(home, capsys):
    source = (str(EXHIBITS / "session.zip"), "--passphrase-file", str(EXHIBITS / "passphrase"))
    assert main(["--home", str(home), "extract", *source, "--out", "video.mp4"]) == 0
    assert "differs from that of the exhibit's video.mp4" in capsys.readouterr().out


def test_recorded_file_has_no_excerpt(recorded, typed):
    assert typed(*EXPORT, "--include", "0-end", "--out", "part.tar")[1]["error_id"] == "excerpt_impossible"


def test_recording_without_cut_points_needs_consent(home, typed, monkeypatch):
    session = record_desktop(seconds=40, home=api.Home(home), key_s=10, cut_points=False).opening.session
    selection = api.ExcerptSelection(include=((12_000, 28_000),))
    request = api.ExportRequest(session, "part.tar", excerpt=selection, playable_passphrase_file="passphrase")
    assert api.preview_excerpt(api.Home(home), request).limits == ("unsalted", "edges", "no_trail")
    with pytest.raises(UsageError, match="accept_limits"):
        api.export(api.Home(home), request)
    export = (*EXPORT, "--include", "0:12-0:28", "--out", "part.tar")
    code, result, warnings = typed(*export)
    assert (code, "--yes" in result["error"], "exact guess" in warnings) == (2, True, True)
    terminal = io.StringIO("\ny\n")
    terminal.isatty = lambda: True
    monkeypatch.setattr("sys.stdin", terminal)
    for expected in ((1, False), (0, True)):
        assert (main(["--home", str(home), *export]), Path("part.tar").exists()) == expected


@pytest.mark.long
def test_recording_of_release_0_4_0_gives_an_excerpt_that_it_refuses(home, typed, tmp_path):
    old = check_out_program("38064ca7", tmp_path / "old")
    git = ["git", "-C", str(Path(__file__).parents[3])]
    old_tests = subprocess.check_output([*git, "archive", "38064ca7", "tests", "netsim"])
    subprocess.run(["tar", "-x"], input=old_tests, cwd="old", check=True)
    # The helper of 0.5.0 imports only what 0.4.0 has.
    helper = subprocess.check_output([*git, "show", "b153a452:tests/node/proofs/long_recordings.py"], text=True)
    program = f"{helper}\nrecord_desktop(home=Home(Path('home')), chunk_s=110, cut_points=False)"
    subprocess.run([*old[:-2], "-c", program], check=True)
    plan = typed(*EXPORT, "--include", "0:50-2:20", "--out", "part.tar", "--yes")[1]["excerpt"]
    assert plan["limits"] == ["unsalted", "edges", "unproved", "no_trail"]
    assert [start for start, _ in plan["disclosed"]["video"]] == [60_000, 120_000]
    assert typed("extract", "part.tar", *ACCEPT, "--out", "a.mp4")[1]["excerpt"]["disclosed"] == plan["disclosed"]
    assert len(frame_times("a.mp4")) == sum((end - start) // 500 + 1 for start, end in plan["disclosed"]["video"])
    assert subprocess.run([*old, "--home", "none", "verify", "part.tar"], check=False).returncode == 1
