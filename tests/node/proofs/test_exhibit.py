"""Exhibits through `export`, `verify` and `node.api`, and their files through the tools that a court has."""

import gzip
import hashlib
import html
import random
import re
import shutil
import struct
import subprocess
import sys
import zipfile
import zlib
from dataclasses import replace
from io import BytesIO
from pathlib import Path

import av
import pytest
import trio

from node import api
from node.cli import main
from node.exits import UsageError
from node.wallet.passphrases import unlock
from node.web.playback.recordings import PlayableRecording
from pipeline.proofs import lucid_check
from pipeline.sources import sound
from pipeline.stream import Stream
from pipeline.video import boxes
from tests.node.proofs.long_recordings import _store, markers, opened, record_damaged, record_desktop
from tests.pipeline.excerpts import HEADERS
from tests.pipeline.sessions import STARTED, retold, seal, terms
from tests.vectors.make_exhibit import DIRECTORY, DIRECTORY_V2, DIRECTORY_V3

pytestmark = pytest.mark.component
SESSION, EXCERPT, PHRASE = DIRECTORY / "session.zip", DIRECTORY / "excerpt.zip", str(DIRECTORY / "passphrase")
SESSION_V2, EXCERPT_V2 = DIRECTORY_V2 / "session.zip", DIRECTORY_V2 / "excerpt.zip"
MATCH = "The video, the trail and the page of facts are those of the proof"


@pytest.fixture(autouse=True)
def _in_own_directory(tmp_path, monkeypatch, passphrase):
    monkeypatch.chdir(tmp_path)


def files_of(name):
    with zipfile.ZipFile(name) as archive:
        return {path: archive.read(path) for path in archive.namelist()}


def zipped(files, name="changed.zip"):
    with zipfile.ZipFile(name, "w") as archive:
        for path, data in files.items() if isinstance(files, dict) else files:
            archive.writestr(path, data)
    return name


def with_new_sums(files):
    """Return the files with their new hashes on the page of facts and in SHA256SUMS, as a forger would send them."""
    files = dict(files)
    for name, old in files_of(SESSION).items():
        if name in files and "facts.html" in files:
            hashes = (hashlib.sha256(data).hexdigest().encode() for data in (old, files[name]))
            files["facts.html"] = files["facts.html"].replace(*hashes)
    listed = sorted(files.keys() - {"SHA256SUMS"})
    return files | {"SHA256SUMS": "".join(f"{hashlib.sha256(files[name]).hexdigest()}  {name}\n" for name in listed)}


def verified(source, **fields):
    request = api.VerifyRequest(source, **{"passphrase_file": PHRASE, "excerpt": True} | fields)
    return api.verify(request, api.Home(Path("none")))


def faulty_files(source):
    result = verified(source)
    assert (result.ok, result.valid, result.exhibit.video_sha256) == (False, False, None)
    return {fault.part for fault in result.faults}


def frames(name):
    with av.open(name) as video:
        return [(round(frame.time, 1), frame.width) for frame in video.decode(video=0)]


@pytest.mark.parametrize(
    ("vector", "digest"),
    [
        (SESSION, "b00c33d14e44c1866ad3e846f3a0164f4f2f9599946b3568c4e4ccb5b4346462"),
        (EXCERPT, "6b3acad65b9f35a29bae1884a9f9aec71ac24981808d874ba61a493c478f28f9"),
        (SESSION_V2, "87147e84771801751ab2dd49a33d80b6bd7e703ad2b0fb102afc31ff87648ebc"),
        (EXCERPT_V2, "654c91783bd32ce97393b652f34e32fa2514073c44a6a851b59c500f676b38b8"),
        (DIRECTORY_V3 / "session.zip", "87147e84771801751ab2dd49a33d80b6bd7e703ad2b0fb102afc31ff87648ebc"),
        (DIRECTORY_V3 / "excerpt.zip", "654c91783bd32ce97393b652f34e32fa2514073c44a6a851b59c500f676b38b8"),
    ],
    ids=["session", "excerpt", "session-v2", "excerpt-v2", "session-v3", "excerpt-v3"],
)
def test_golden_exhibits_follow_from_their_proofs(vector, digest):
    result = verified(vector)
    assert (result.ok, result.exhibit.video_sha256) == (True, digest)
    checker = [sys.executable, lucid_check.__file__, vector, "--passphrase-file", PHRASE]
    assert "those of the proof" in subprocess.run(checker, check=True, capture_output=True, text=True).stdout


def test_ordinary_tools_check_and_play_the_files():
    shutil.unpack_archive(SESSION, "out")
    subprocess.run(["sha256sum", "--strict", "-c", "SHA256SUMS"], cwd="out", check=True, capture_output=True)
    page = html.unescape(Path("out/facts.html").read_text())
    command = re.search(r"openssl ts[^<]*", page)[0].replace("ROOT.pem", str(DIRECTORY / "root.pem"))
    for words, code in (
        (command, 0),
        (command.replace("2-manifest", "1-head-0"), 0),
        (command.replace("2-manifest.cbor", "1-head-0.cbor"), 1),
    ):
        assert subprocess.run(words.split(), cwd="out", capture_output=True, check=False).returncode == code
    assert "<script" not in page
    assert "<b>0:00:33 to 0:00:36</b>: not recorded: the screen was locked" in page
    expected = [(half / 2, 160 if half < 30 else 192) for half in range(100) if not 66 <= half < 72]
    assert frames("out/video.mp4") == expected
    with av.open("out/video.mp4") as video:  # each frame of sound names the position at which it was recorded
        delays = {
            round(1000 * packet.pts * packet.time_base) - at
            for packet in video.demux(audio=0)
            for at in markers(Stream.SOUND, bytes(packet))
        }
    assert -50 <= min(delays) <= max(delays) <= 50


def test_a_changed_swapped_missing_or_added_file_is_refused():
    files, other = files_of(SESSION), files_of(EXCERPT)
    for name in files.keys() - {"proof.tar", "SHA256SUMS"}:
        changed = files[name][:-1] + bytes([files[name][-1] ^ 1])
        assert name in faulty_files(zipped(with_new_sums(files | {name: changed})))
    for name in ("video.mp4", "trail.txt", "trail.jsonl", "facts.html"):
        assert name in faulty_files(zipped(with_new_sums(files | {name: other[name]})))
    for name in files:
        assert faulty_files(zipped({path: data for path, data in files.items() if path != name})) == {name}
    for video in (b"", files["video.mp4"] + boxes.box(b"free", b"more")):
        assert "video.mp4" in faulty_files(zipped(with_new_sums(files | {"video.mp4": video})))
    assert faulty_files(zipped(files | {"SHA256SUMS": files["SHA256SUMS"] + b"\n"})) == {"SHA256SUMS"}
    assert faulty_files(zipped(files | {"proof.tar": other["proof.tar"]}))
    assert faulty_files(zipped(files | {"proof.tar": files["proof.tar"].replace(b"LUCD", b"LUCE")}))
    assert faulty_files(zipped(with_new_sums(files | {"better.mp4": b""}))) == {"'better.mp4'"}
    assert faulty_files(zipped([("./video.mp4", b"forged"), *files.items()])) == {"'video.mp4'"}
    renamed = zipfile.ZipInfo("._ignored")
    renamed.extra = struct.pack("<HHBI9s", 0x7075, 14, 1, zlib.crc32(b"._ignored"), b"video.mp4")
    assert faulty_files(zipped([*files.items(), (renamed, b"forged")]))
    nested = [(f"case/{path}", data) for path, data in files.items()]
    assert faulty_files(zipped([*nested, ("video.mp4", b"forged")])) == {"'video.mp4'"}


@pytest.mark.parametrize(
    ("added", "headline"),
    [
        ({"Anschreiben für Müller.pdf": b"%PDF"}, "PARTLY COVERED"),
        ({"case\\facts.pdf": b"%PDF", "case\\exhibit.zip": b""}, "PARTLY COVERED"),
        ({"case\\letter.pdf": b"%PDF", "case\\video.mp4": b"forged"}, "NOT VALID"),
        ({"case\\Trail (1).txt": b""}, "NOT VALID"),
        ({"case\\tr\u0430il.txt": b""}, "NOT VALID"),
        ({"case\\letter.mov": b""}, "NOT VALID"),
        ({"case\\lucid-exhibit": b"9\n"}, "NOT CHECKED"),
    ],
)
def test_both_commands_claim_only_what_they_compared(added, headline, capsys):
    changed = str(zipped({f"case\\{name}": data for name, data in files_of(SESSION).items()} | added))
    words = [changed, "--passphrase-file", str(SESSION.with_name("passphrase"))]
    for check, start in ((main, ["--home", "none", "verify"]), (lucid_check.main, [])):
        assert check([*start, *words]) != 0
        assert capsys.readouterr().out.startswith(headline)
    assert verified(changed).exhibit.to_json()["matches"] is False


def test_an_unpacked_or_repacked_exhibit_is_checked_too():
    shutil.unpack_archive(SESSION, "case 7")
    Path("case 7/.DS_Store").write_bytes(b"x")
    assert verified("case 7").ok
    assert verified(shutil.make_archive("again", "zip", ".", "case 7")).ok
    Path("case 7/timestamps/link").symlink_to("..")
    assert faulty_files("case 7") == {"'timestamps/link'"}
    Path("case 7/timestamps/link").unlink()
    extracted_here = Path(shutil.copy(SESSION, "case 7"))
    assert ["move it out" in fault.reason for fault in verified("case 7").faults] == [True]
    extracted_here.unlink()
    twice = zipped([("./video.mp4", b"forged"), *files_of(SESSION).items()])
    assert ["two files of this name" in fault.reason for fault in verified(twice).faults] == [True]
    Path("case 7/trail.txt").write_text("nothing happened")
    assert faulty_files("case 7") == {"trail.txt"}


def test_what_was_not_compared_gets_no_verdict(capsys):
    files = files_of(SESSION)
    damaged = Path(zipped(files, "damaged.zip"))
    damaged.write_bytes(damaged.read_bytes().replace(b"mdat", b"mdau"))
    key = ("--passphrase-file", PHRASE)
    for words, start in (
        ((SESSION,), "NOT CHECKED: the video, the trail and the page of facts in"),
        ((EXCERPT, "--excerpt"), "NOT CHECKED: the video, the trail and the page of facts in"),
        ((EXCERPT, *key), "NOT ACCEPTED: Excerpt."),
        ((damaged, *key), "NOT CHECKED: damaged.zip cannot be unpacked"),
        ((zipped(files | {"lucid-exhibit": b"4\n"}), *key), "NOT CHECKED: changed.zip cannot be unpacked: it is an ex"),
    ):
        assert main(["--home", "none", "verify", *map(str, words)]) == 1
        printed = capsys.readouterr().out
        assert (printed.startswith(start), "Intact" in printed, MATCH in printed) == (True, False, False), printed
    result = verified(SESSION, passphrase_file=None)
    assert (result.valid, result.ok, "requires a passphrase" in result.exhibit.not_compared) == (False, False, True)


def test_an_exhibit_in_another_archive_gets_no_verdict(capsys):
    shutil.unpack_archive(SESSION, "case")
    once = zipped({"exhibit.zip": SESSION.read_bytes()}, "once.zip")
    Path("exhibit.zip.gz").write_bytes(gzip.compress(SESSION.read_bytes()))
    for name in (
        once,
        zipped({"mail/once.zip": Path(once).read_bytes(), "letter.txt": b"Dear court"}, "twice.zip"),
        zipped({"excerpt.zip": EXCERPT.read_bytes()}, "part.zip"),
        "exhibit.zip.gz",
        shutil.make_archive("case", "tar", "case"),
        shutil.make_archive("case", "gztar", ".", "case"),
    ):
        assert main(["--home", "none", "verify", name, "--excerpt", "--passphrase-file", PHRASE]) == 1
        printed = capsys.readouterr().out
        assert (printed.startswith("NOT CHECKED"), "packed in another archive" in printed) == (True, True), printed
        assert lucid_check.main([name, "--passphrase-file", PHRASE]) != 0
        capsys.readouterr()


def test_one_file_of_an_exhibit_points_to_the_whole(capsys):
    shutil.unpack_archive(SESSION, "case 7")
    for name in ("facts.html", "trail.txt", "video.mp4", "proof.tar"):
        assert main(["--home", "none", "verify", f"case 7/{name}"]) == (name != "proof.tar")
        printed = capsys.readouterr()
        assert ("lucid-node verify 'case 7'" in printed.err, "damaged" in printed.out) == (True, False), printed


def test_export_writes_a_session_or_an_excerpt(home, typed, capsys):
    made = record_desktop(seconds=40, home=api.Home(home), key_s=10, chunk_s=25, pause_s=(3, 5))
    export = ["export", "last", "--exhibit", "--playable-passphrase-file", "passphrase", "--out", "exhibit.zip"]
    assert main(["--home", str(home), *export]) == 0
    printed = capsys.readouterr()
    digest = hashlib.sha256(files_of("exhibit.zip")["video.mp4"]).hexdigest()
    assert f"SHA-256 of video.mp4: {digest}" in printed.out
    assert "the video and the trail are not encrypted" in printed.err
    assert "needs Lucid 0.7.0 or later" in printed.out
    assert "--exhibit-version 1 for 0.6.0." in printed.out
    assert printed.out.index("the screen was locked") < printed.out.index("Exported session")
    verify = ["verify", "exhibit.zip", "--passphrase-file", "passphrase", "--signer", made.opening.identity.hex()]
    assert main(["--home", "none", *verify, "--require", "signer"]) == 0
    assert f"{MATCH}.\n  video    SHA-256 {digest}" in capsys.readouterr().out
    assert MATCH in files_of("exhibit.zip")["facts.html"].decode()

    auditor = api.Home(Path("auditor"))
    key = api.create_home(auditor, None).identity.public.hex()
    code, result, _ = typed("export", "last", "--exhibit", "--include", "0:10-0:30", "--to", key, "--out", "part.zip")
    checked = api.verify(api.VerifyRequest("part.zip", excerpt=True), auditor)
    assert (code, checked.ok, checked.exhibit.video_sha256) == (0, True, result["video_sha256"])
    assert f"encrypted for {key}" in verified("part.zip").exhibit.not_compared
    files = files_of("part.zip")
    for stream in Stream:
        assert all(10_000 <= at < 30_000 for at in markers(stream, Path("part.zip").read_bytes()))
    assert markers(Stream.VIDEO, files["video.mp4"]) == {*range(10_000, 30_000, 500)}
    for side in (b"Before the video", b"From 0:00:20"):
        assert b"<b>%s</b>: No picture for 0:00:10: not in this excerpt: WITHHELD" % side in files["facts.html"]


def packets(data, kind):
    with av.open(BytesIO(data)) as video:
        return [bytes(packet) for packet in video.demux(**{kind: 0}) if packet.size]


def declared_and_real_sizes(data):
    with av.open(BytesIO(data)) as video:
        real = {(frame.width, frame.height) for frame in video.decode(video=0)}
    return {struct.unpack_from(">HH", data, data.index(b"avc1", data.index(b"stsd")) + 28)}, real


def test_each_stretch_is_a_file_of_one_size_with_the_same_frames():
    files = files_of(SESSION_V2)
    parts = [files[f"parts/video-0{number}.mp4"] for number in (1, 2, 3)]
    assert [declared_and_real_sizes(part) for part in parts] == [
        ({size}, {size}) for size in ((160, 96), (192, 112), (160, 96))
    ]
    for kind in ("video", "audio"):
        assert [packet for part in parts for packet in packets(part, kind)] == packets(files["video.mp4"], kind)
    assert frames(BytesIO(parts[2])) == [(half / 2, 160) for half in range(20)]
    assert "video-02.mp4 from 0:00:12 (192 by 112); video-03.mp4 from 0:00:37" in files["facts.html"].decode()


def test_a_changed_missing_or_added_part_is_refused(capsys):
    files, second = files_of(SESSION_V2), "parts/video-02.mp4"
    for changed, fault in (
        (files | {second: files["parts/video-03.mp4"]}, second),
        ({name: data for name, data in files.items() if name != second}, second),
        (files | {"parts/video-04.mp4": files[second]}, "'parts/video-04.mp4'"),
        (files_of(SESSION) | {second: files[second]}, repr(second)),
    ):
        assert fault in faulty_files(zipped(with_new_sums(changed)))
        assert lucid_check.main(["changed.zip", "--passphrase-file", PHRASE]) == 1
        assert fault in capsys.readouterr().out


def exported(home, *options):
    """Export the last session as exhibit.zip, and return the exit code."""
    words = ["export", "last", "--exhibit", "--playable-passphrase-file", PHRASE, "--out", "exhibit.zip", *options]
    return main(["--home", str(home), *words])


def verdicts(capsys):
    """Return the exit code and the output of both commands for exhibit.zip."""
    capsys.readouterr()
    words = ["exhibit.zip", "--passphrase-file", PHRASE]
    checks = ((main, ["--home", "none", "verify"]), (lucid_check.main, []))
    return [(check([*start, *words]), capsys.readouterr().out) for check, start in checks]


def test_only_the_first_stretches_get_a_file(home, typed, capsys):
    record_desktop(seconds=24, home=api.Home(home), resizes_s=range(1, 23))
    assert exported(home) == 0
    files = files_of("exhibit.zip")
    assert [name for name in files if name.startswith("parts/")] == [f"parts/video-{n:02}.mp4" for n in range(1, 21)]
    assert b"Only the first 20 of 23 have a file: from 0:00:20 on, use video.mp4." in files["facts.html"]
    assert [code for code, _ in verdicts(capsys)] == [0, 0]
    assert main(["--home", str(home), "extract", "last", "--split", "--out", "all.mp4"]) == 0
    assert "only the first 20 of 23 stretches" in capsys.readouterr().err
    assert len([*Path().glob("all-*.mp4")]) == 20


def test_extract_writes_a_file_for_each_stretch(home, typed, capsys):
    record_desktop(seconds=12, home=api.Home(home), key_s=2, chunk_s=5, resizes_s=(4, 8))
    assert main(["--home", str(home), "extract", "last", "--out", "plain.mp4"]) == 0
    assert "add --split" in capsys.readouterr().out
    code, result, _ = typed("extract", "last", "--split", "--out", "visit.mp4")
    assert (code, Path("visit.mp4").read_bytes()) == (0, Path("plain.mp4").read_bytes())
    assert [[*part.values()] for part in result["parts"]] == [
        ["visit-01.mp4", 0, 160, 96],
        ["visit-02.mp4", 4000, 192, 112],
        ["visit-03.mp4", 8000, 160, 96],
    ]
    for number, part in enumerate(result["parts"]):
        data, size = Path(part["name"]).read_bytes(), (part["width"], part["height"])
        assert declared_and_real_sizes(data) == ({size}, {size})
        assert frames(part["name"]) == [(half / 2, part["width"]) for half in range(8)]
        for stream in (Stream.VIDEO, Stream.SOUND):
            of_whole = markers(stream, Path("plain.mp4").read_bytes())
            assert markers(stream, data) == {at for at in of_whole if at // 4000 == number}
    _, clip, _ = typed("extract", "last", "--split", "--from", "3", "--to", "6", "--out", "clip.mp4")
    assert [frames(part["name"]) for part in clip["parts"]] == [
        [(0, 160), (0.5, 160)],
        [(half / 2, 192) for half in range(4)],
    ]
    Path("taken-02.mp4").touch()
    assert typed("extract", "last", "--split", "--out", "taken.mp4")[0] == 2
    assert [path.name for path in Path().glob("taken*")] == ["taken-02.mp4"]
    assert typed("extract", "last", "--split", "--raw", "--out", "raw.mp4")[0] == 2


def test_all_outputs_agree_on_the_length_the_gaps_and_the_wait(home, typed, capsys):
    made = record_desktop(seconds=100, home=api.Home(home), chunk_s=25, wait_s=80, pause_s=(85, 88))
    assert (len(made.manifest.gaps), exported(home)) == (6, 0)
    files = files_of("exhibit.zip")
    for name in ("trail.txt", "facts.html"):
        assert b"is 0:00:20 long, and has 1 gap. Before it, the session waited 0:01:20 for the" in files[name]
    assert not [name for name in files if name.startswith("parts/")]
    assert frames(BytesIO(files["video.mp4"]))[:2] == [(0, 160), (0.5, 160)]
    (_, by_lucid), (_, by_checker) = verdicts(capsys)
    assert re.findall(r"^  (length .*|waited +\S+|gap of .*)", by_lucid, re.M) == [
        "length   0:20",
        "waited   1:20",
        "gap of 3.0 s in the video, audit and sound: the screen was locked",
    ]
    assert re.search(r"Length: 0:20\.\d+.*\nWaited: 1:20.*\n.*gaps: 1;", by_checker), by_checker
    player = PlayableRecording(opened(made), "")
    assert (int(player.period.seconds), [gap.reason for gap in player.gaps()]) == (20, ["the screen was locked"])


def test_a_session_without_a_guest_has_no_video(home, typed):
    record_desktop(seconds=30, home=api.Home(home), wait_s=30)
    for words in (("export", "last", "--exhibit", "--playable-passphrase-file", PHRASE), ("extract", "last")):
        code, refusal, _ = typed(*words, "--out", "nothing")
        assert (code, refusal["error"].endswith("it ended while it was waiting for its first guest")) == (3, True)
    assert not Path("nothing").exists()
    assert typed("extract", "last", "--stream", "audit", "--out", "trail.jsonl")[0] == 0


def test_an_exhibit_says_first_that_bytes_were_lost(home, typed, capsys):
    record_damaged(api.Home(home), "the journal of video/0: record 144 was changed; 579 bytes are lost")
    assert exported(home, "--exhibit-version", "1") == 1
    assert exported(home) == 0
    files = files_of("exhibit.zip")
    assert files["trail.txt"].startswith(b"LOST DATA: A part of this recording was lost")
    assert b"</h1>\n<p><b>LOST DATA: " in files["facts.html"]
    for code, output in verdicts(capsys):
        assert (code, output[:10], "579 bytes were lost" in output) == (1, "LOST DATA:", True), output
    result = verified("exhibit.zip")
    assert (result.valid, result.exhibit.video_sha256) == (False, hashlib.sha256(files["video.mp4"]).hexdigest())
    zipped(files | {"video.mp4": files["video.mp4"][:-1]}, "exhibit.zip")
    assert [(code, output[:9]) for code, output in verdicts(capsys)] == [(1, "NOT VALID")] * 2


def test_other_damage_has_no_exhibit(home, typed, capsys):
    record_damaged(api.Home(home), "the journal of video/0: record 3 is repeated")
    assert (exported(home), "records report damage" in capsys.readouterr().err) == (1, True)


def test_a_recording_without_an_exhibit_writes_nothing(recorded, home, typed):
    key = unlock(api.Home(home), None).identity.public.hex()
    code, refusal, _ = typed("export", "last", "--exhibit", "--to", key, "--out", "exhibit.zip")
    assert (code, refusal["error"].startswith("no exhibit can be made of this recording")) == (3, True)
    with pytest.raises(UsageError, match="holds only what its proof proves"):
        api.export(api.Home(home), api.ExportRequest(recorded, "exhibit.zip", exhibit=True, page="beside"))
    assert not list(Path().glob("*exhibit*"))


def store_synthetic(home, minutes):
    """Store ten tiny frames a second and unbroken sound, in chunks of five minutes."""
    rng = random.Random(minutes)
    plain = {stream: [bytearray() for _ in range(minutes // 5)] for stream in Stream}
    plain[Stream.VIDEO][0] += HEADERS[0]
    plain[Stream.SOUND][0] += sound.segment_header()
    for ms in range(0, minutes * 60_000, 100):
        plain[Stream.VIDEO][ms // 300_000] += boxes.frame(1, ms, rng.randbytes(200), key=not ms % 30_000)
        if not ms % 1000:
            plain[Stream.AUDIT][ms // 300_000] += b'{"k":"key","t":%d}\n' % (STARTED + ms)
    for ticks in range(0, minutes * 60 * sound.RATE, sound.FRAMES * sound.SAMPLES):
        plain[Stream.SOUND][ticks // (300 * sound.RATE)] += sound.fragment(1, ticks, [b"sound"] * sound.FRAMES)
    secrets = unlock(home, None)
    params = terms(f"{minutes} minutes", streams=tuple(Stream))
    opening = replace(params.opening, identity=secrets.identity.public)
    secret = secrets.session_secret(opening.key_generation, opening.session)
    made = seal(replace(params, opening=opening, identity=secrets.identity, secret=secret), plain)
    made = retold(made, heads=[replace(head, tails=()) for head in made.heads], ended=STARTED + minutes * 60_000)
    trio.run(_store, home, made)
    return opening


def peak_megabytes(*words):
    """Run a command and return its peak RSS. `ru_maxrss` would include this process's."""
    script = "import sys, node.cli; assert not node.cli.main(sys.argv[1:]); print(open('/proc/self/status').read())"
    status = subprocess.run([sys.executable, "-c", script, *words], check=True, capture_output=True, text=True).stdout
    return int(re.search(r"VmHWM:\s*(\d+)", status)[1]) / 1024


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_eight_hours_need_no_more_memory_than_ten_minutes(home):
    auditor = api.create_home(api.Home(Path("auditor")), None).identity.public.hex()  # argon2id would hide the rest
    peaks = []
    for minutes in (10, 480):
        session = store_synthetic(api.Home(home), minutes).session.hex()
        export = "export", session, "--exhibit", "--to", auditor, "--out", f"{minutes}.zip"
        verify = "verify", f"{minutes}.zip"
        peaks.append((peak_megabytes("--home", home, *export), peak_megabytes("--home", "auditor", *verify)))
    print(f"peak MB of export and verify: {peaks}; the ZIP file has {Path('480.zip').stat().st_size} bytes")
    assert all(long < short + 8 for short, long in zip(*peaks, strict=True))


def test_cover_letter_does_not_hide_a_wrong_signer(capsys):
    changed = str(zipped(files_of(SESSION) | {"letter.pdf": b"%PDF"}))
    words = ["--home", "none", "verify", changed, "--passphrase-file", str(SESSION.with_name("passphrase"))]
    signer = verified(changed).checks.to_json()["signer"]
    for expected, sentence in ((signer, "signed by the key that you trust"), ("ab" * 32, "WRONG SIGNER")):
        assert main([*words, "--signer", expected]) == 1
        assert sentence in capsys.readouterr().out
