"""`extract --sharp` for sessions, bundles and visit files."""

import contextlib
import json
import resource
import subprocess
import sys
from pathlib import Path

import pytest

from pipeline.video.boxes import split_fragment
from tests.node.captured_commands import typed
from tests.pipeline import visits
from tests.pipeline.screencast import Screencast, pictures
from tests.pipeline.sharpening import CARD, OTHER, forged
from tests.pipeline.textcard import HEIGHT, LEGIBLE_DB, WIDTH, psnr

pytestmark = pytest.mark.component

HOME = ("--home", "owner")


@pytest.fixture(scope="module")
def cast():
    made = Screencast(WIDTH, HEIGHT, is_live=True)
    made.show(CARD, 2000)
    return made


@pytest.fixture(scope="module")
def session(cast, tmp_path_factory):
    with contextlib.chdir(tmp_path_factory.mktemp("sharp")):
        assert typed("init", *HOME, "--insecure-plaintext-keys")[0] == 0
        yield record(cast.mp4())


def record(video):
    Path("input.mp4").write_bytes(video)
    return typed("record", "--input", "input.mp4", *HOME)[1]["session"]


def run(*words, **options):
    return subprocess.run([sys.executable, "-P", "-m", "node", *words], capture_output=True, check=False, **options)


def legibility(file):
    return psnr(pictures(file, WIDTH, HEIGHT)[-1], CARD)


def test_default_output_mentions_sharp(session):
    done = run("play", session, "--out", "plain.mp4", *HOME)
    assert (done.returncode, done.stdout.count(b"add --sharp")) == (0, 1)
    assert legibility("plain.mp4") < 22


def test_sharp_video_goes_to_a_pipe(session):
    done = run("play", session, "--sharp", "--out", "-", "--json", *HOME)
    Path("piped.mp4").write_bytes(done.stdout)
    result = json.loads(done.stderr)
    assert (done.returncode, result["bytes"], result["sharp"], result["tiles"]) == (0, len(done.stdout), True, True)
    assert legibility("piped.mp4") >= LEGIBLE_DB


def test_bundle_and_visit_file_become_legible(session, cast):
    Path("given").write_text("given to the auditor\n")
    given = ("--playable", "--playable-passphrase-file", "given")
    assert typed("export", session, *given, "--out", "bundle.tar", *HOME)[0] == 0
    header = split_fragment(cast.fragments[0][1])[0]
    frames = [split_fragment(data)[1] for _, data in cast.fragments]
    Path("visit.mp4").write_bytes(visits.joined([[header], visits.block(0, header, frames)]))
    for name in ("bundle.tar", "visit.mp4"):
        words = ("--sharp", "--from", "1s", "--passphrase-file", "given", *HOME)
        code, result, stderr = typed("extract", name, "--out", f"{name}.mp4", *words)
        assert (code, result["disagreements"], stderr) == (0, [], "")
        assert legibility(f"{name}.mp4") >= LEGIBLE_DB


@pytest.mark.usefixtures("session")
def test_disagreement_is_printed_and_fails_but_keeps_the_file():
    code, result, stderr = typed(
        "extract", record(forged(OTHER, (61_500, 62_000))), "--sharp", "--out", "lie.mp4", *HOME
    )
    assert (code, result["disagreements"]) == (1, [{"from_ms": 61_500, "to_ms": 62_000, "x": 80, "y": 0}])
    assert "THE TILES DISAGREE WITH THE VIDEO" in stderr
    assert "1:01.500 to 1:02.000" in stderr
    assert psnr(pictures("lie.mp4", WIDTH, HEIGHT)[1], OTHER) >= LEGIBLE_DB


def test_failures_write_nothing(session):
    for options in (("--raw",), ("--stream", "sound")):
        assert typed("extract", session, "--sharp", *options, "--out", "none.mp4", *HOME)[0] == 2
    code, _, stderr = typed("extract", record(b"no video at all"), "--sharp", "--out", "none.mp4", *HOME)
    assert (code, "no sharp video can be made" in stderr, Path("none.mp4").exists()) == (1, True, False)

    def limit_files():
        resource.setrlimit(resource.RLIMIT_FSIZE, (4096, 4096))

    full = run("extract", session, "--sharp", "--out", "-", *HOME, preexec_fn=limit_files)
    assert (full.returncode, full.stdout, b"a temporary file in" in full.stderr) == (3, b"", True)
