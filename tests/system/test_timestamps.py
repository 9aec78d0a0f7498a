"""Timestamps as users get them: from `openssl ts` authorities, into bundles and backups, and through `verify`."""

import io
import json
import os
import pty
import secrets
import subprocess
import tarfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from node.cli import main
from node.commands.desktop.timestamps import ask_once
from node.health.upkeep import HEALTH
from node.home.data_directory import Home
from node.sessions.timestamps.files import TimestampFiles
from node.sessions.timestamps.stamper import pending_jobs
from node.text.console import Console
from node.tor.interface import OnionService, SystemTor, TorLimits
from node.tor.supervisor import open_tor
from node.upkeep.schedule import UpkeepHost
from tests.node.tor.conftest import PrivateTor
from tests.node.upkeep.single_pass import run_pass
from tests.pipeline.authorities import CA, TIME_STAMPING, Authority, certify, reply, serving, stamp
from tests.system.homes import typed

pytestmark = pytest.mark.system

ROOT = certify("Test Root", None, CA)
FIRST = certify("First TSA", ROOT, TIME_STAMPING)
SECOND = certify("Second TSA", ROOT, TIME_STAMPING)


@dataclass
class Owner:
    """A data directory whose authorities are on loopback. Timestamps are not turned on yet."""

    folder: Path
    authorities: tuple[Authority, Authority]
    capsys: pytest.CaptureFixture[str]
    errors: str = ""

    @property
    def home(self) -> Home:
        return Home(self.folder / "home")

    def run(self, *words: str, expected: int = 0) -> dict[str, Any]:
        code = main(["--home", str(self.home.path), "--json", *words])
        out, self.errors = self.capsys.readouterr()
        assert code == expected, self.errors
        return json.loads(out.splitlines()[-1])

    def record(self) -> str:
        return self.run("record", "--input", "root.pem")["session"]

    def tokens(self, session: str) -> list[Path]:
        return sorted((self.home.timestamps / session).glob("*"))


@pytest.fixture
def owner(tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Iterator[Owner]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("LUCID_PASSPHRASE_FILE", str(tmp_path / "phrase"))
    Path("phrase").write_text("correct horse battery\n")
    Path("root.pem").write_bytes(ROOT.pem)
    with serving(FIRST) as first, serving(SECOND) as second:
        made = Owner(tmp_path, (first, second), capsys)
        made.run("init")
        made.home.write_settings(
            {"timestamp_authorities": f"{first.url} {second.url}", "timestamp_roots": str(tmp_path / "root.pem")}
        )
        assert made.home.config().timestamp_authorities == f"{first.url} {second.url}"  # never a public one
        yield made


def test_nothing_is_sent_until_the_owner_agrees(owner: Owner) -> None:
    session = owner.record()
    assert owner.run("timestamps")["setting"] == "ask"
    assert "--on" in owner.run("timestamps", "last", expected=2)["error"]
    assert not owner.run("export", "last", "--out", "plain.tar")["timestamped"]
    with tarfile.open("plain.tar") as bundle:
        assert bundle.extractfile("lucid-bundle").read() == b"1\n"
    assert [authority.requests for authority in owner.authorities] == [[], []]
    assert owner.run("timestamps", "--on", "last")["received"] == len(owner.tokens(session)) == 4
    owner.run("timestamps", "off", expected=2)
    assert "lucid-node timestamps --off" in owner.errors
    owner.run("timestamps", "--off")
    assert owner.tokens(owner.record()) == []


@pytest.mark.parametrize(("answer", "stored"), [(b"y\n", "on"), (b"\n", "off"), (b"\x04", "ask")])
def test_question_is_asked_once(answer: bytes, stored: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    home = Home(tmp_path)
    ours, theirs = pty.openpty()
    with open(theirs) as keyboard, open(os.dup(theirs), "w") as screen, open(ours, "r+b", buffering=0) as terminal:
        monkeypatch.setattr("sys.stdin", keyboard)
        terminal.write(answer + b"yes\n" * (stored != "on") + b"no\n")
        ask_once(home, Console(as_json=True, out=screen))
        ask_once(home, Console(out=io.StringIO()))
        assert not home.settings.exists()
        ask_once(home, Console(out=screen))
        assert home.config().timestamps == stored
        ask_once(home, Console(out=screen))
        assert home.config().timestamps == ("on" if stored == "ask" else stored)


def test_tokens_are_exported_backed_up_and_deleted_with_their_session(owner: Owner) -> None:
    owner.run("timestamps", "--on")
    session = owner.record()
    assert owner.run("export", "last", "--out", "proof.tar")["timestamped"]
    subprocess.run(["tar", "xf", "proof.tar"], check=True)
    tokens = owner.tokens(session)
    assert len(tokens) == 4
    for token in tokens:
        data = f"{token.name.split('.')[0]}.cbor"
        subprocess.run(["openssl", "ts", "-verify", "-data", data, "-in", token, "-CAfile", "root.pem"], check=True)
        assert token.read_bytes() in Path("timestamps.cbor").read_bytes()
    unknown = owner.run("verify", "proof.tar", "--require", "timestamped", expected=1)
    assert [(one["root"], one["no_later_than"]) for one in unknown["timestamps"]] == [("unknown", None)] * 4
    assert owner.run("verify", session, "--require", "timestamped")["ok"], "under record.timestamp_roots"
    for what in ("proof.tar", session):
        result = owner.run("verify", what, "--require", "timestamped", "--timestamp-root", "root.pem")
        assert {one["authority"] for one in result["timestamps"]} == {"First TSA", "Second TSA"}
    assert main(["verify", "proof.tar", "--timestamp-root", "root.pem"]) == 0
    assert "by Second TSA, under a root that you supplied" in owner.capsys.readouterr().out
    assert "not a certificate file" in owner.run("verify", "last", "--timestamp-root", "phrase", expected=2)["error"]
    Path("backup").mkdir()
    owner.run("backup", "--to", str(owner.folder / "backup"))
    owner.run("backup", "restore", "restored", "--to", str(owner.folder / "backup"))
    restored = sorted(Path("restored", "timestamps", session).iterdir())
    assert [file.read_bytes() for file in restored] == [file.read_bytes() for file in tokens]

    tokens[0].write_bytes(tokens[0].read_bytes()[:-9])
    owner.run("export", "last", "--out", "rest.tar")
    assert f"{tokens[0]} is damaged" in owner.errors
    assert owner.run("verify", "rest.tar")["valid"]

    owner.run("delete", session, "--yes")
    assert not (owner.home.timestamps / session).exists()


def test_timestamps_continue_in_a_network(owner: Owner) -> None:
    owner.run("timestamps", "--on")
    assert owner.run("network", "create", "club", "--mode", "sandbox")["joined"]
    assert len(owner.tokens(owner.record())) == 4


def test_damaged_tokens_are_replaced(owner: Owner) -> None:
    owner.run("timestamps", "--on")
    session = owner.record()
    manifest, opening = (file for file in owner.tokens(session) if FIRST.certificate.signature in file.read_bytes())
    signature = FIRST.certificate.signature
    manifest.write_bytes(untrusted := manifest.read_bytes().replace(signature, signature[::-1]))
    opening.write_bytes(b"")
    opening.with_name(opening.name.replace("opening", "head-0")).write_bytes(b"damaged")
    owner.run("verify", session)
    assert owner.errors.count("is damaged") == 3
    result = owner.run("timestamps", session)
    assert (result["received"], result["pending"]) == (3, [])
    assert sum(one["trusted"] for one in owner.run("verify", session)["timestamps"]) == 5
    assert "is damaged" not in owner.errors
    assert untrusted in [file.read_bytes() for file in owner.tokens(session)]
    Path("root.pem").unlink()
    assert owner.run("verify", session)["valid"]
    assert ("timestamp_roots was not used" in owner.errors, "is damaged" in owner.errors) == (True, False)


def test_newest_session_is_retried_whatever_the_age_of_its_marker(owner: Owner) -> None:
    older, newer = (bytes.fromhex(owner.record()) for _ in range(2))
    files = TimestampFiles(owner.home.timestamps)
    files.mark_pending(newer)
    files.mark_pending(older)
    os.utime(files.path / "pending" / newer.hex(), (0, 0))
    assert {job.session for job in pending_jobs(owner.home.records, files, 1)} == {newer}


def test_upkeep_requests_missing_timestamps(owner: Owner) -> None:
    _, second = owner.authorities
    owner.run("timestamps", "--on")
    second.response = b"down"
    session = owner.record()
    assert len(owner.tokens(session)) == 2
    second.response = None
    run_pass(owner.home, None, UpkeepHost.LOGIN, skip={HEALTH})
    assert len(owner.tokens(session)) == 4


def test_bad_responses_are_refused_and_the_timestamps_are_requested_later(owner: Owner) -> None:
    first, second = owner.authorities
    owner.run("timestamps", "--on")
    second.response = b"<html>Access denied</html>"
    session = owner.record()
    assert f"a timestamp from {second.url} is missing" in owner.errors
    assert len(owner.tokens(session)) == 2

    def failure() -> str:
        result = owner.run("timestamps", expected=3)
        assert (result["pending"], result["received"]) == ([session], 0)
        return result["failures"][second.url]

    assert "not an RFC 3161 token" in failure()
    second.response = bytes(40_000)
    assert "larger than 32768 bytes" in failure()
    second.response = stamp(SECOND, b"something else")
    assert "other data" in failure()
    second.response = reply(SECOND, second.requests[-1])  # the right record, with an earlier request's nonce
    assert "does not answer this request" in failure()
    second.response, second.signer = None, certify("Second TSA", certify("Test Root", None, CA), TIME_STAMPING)
    assert "trusted root" in failure()

    second.signer = SECOND
    assert len(owner.tokens(owner.record())) == len(owner.tokens(session)) == 4
    assert owner.run("timestamps")["pending"] == []
    assert len(first.requests) == 4


async def test_recording_is_timestamped_through_tor_without_a_daemon(private_tor: PrivateTor, tmp_path: Path) -> None:
    home, root = Home(tmp_path / "home"), tmp_path / "root.pem"
    root.write_bytes(ROOT.pem)
    (tmp_path / "phrase").write_text("correct horse battery\n")
    unlocked = ("--passphrase-file", str(tmp_path / "phrase"))
    await typed(home.path, "init", *unlocked)
    home.torrc.write_text(private_tor.torrc)
    theirs = SystemTor(private_tor.controls[0], private_tor.socks[0], private=True)
    with serving(FIRST) as authority:
        async with open_tor(theirs, TorLimits(dial_s=30)) as server:
            onion = await server.serve(OnionService(secrets.token_bytes(32), {80: ("127.0.0.1", authority.port)}))
            chosen = {
                "timestamps": "on",
                "timestamp_authorities": f"http://{onion}.onion",
                "timestamp_roots": str(root),
            }
            home.write_settings(chosen)
            assert home.config().timestamp_authorities == f"http://{onion}.onion"
            made = await typed(home.path, "record", "--input", str(root), *unlocked)
            assert (home.timestamps / "pending").exists()
            assert (await typed(home.path, "timestamps"))["pending"] == []  # finishes the work on a busy machine
    assert len([*(home.timestamps / made["session"]).iterdir()]) == 2
