"""Lucid in unusual surroundings: odd paths, other locales, no route to Tor, missing programs, an earlier release."""

import os
import shutil
import subprocess
import sys
from importlib.metadata import version
from pathlib import Path

import pytest
import trio

from node.health.status import restart_notice
from node.home.data_directory import Home
from node.net.endpoints import plain_path
from node.tor.blocking import wait_bootstrapped
from node.tor.interface import UNREACHABLE_ADVICE, ManagedTor, TorLimits
from node.tor.supervisor import open_tor
from node.tor.transport import OnionTransport
from node.transport.setup import tor_mode
from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from pipeline.sources import sound
from tests.released.archives import check_out_program, unpack_program
from tests.system.waiting import PATIENCE_S, awaited

pytestmark = pytest.mark.system

ODD = "a-long-directory-name-on-the-file-server/department of remote support, #2/Zoë O'Neill"
LUCID = [sys.executable, "-P", "-m", "node"]
INIT = ("init", "--insecure-plaintext-keys")


def run(home: Path, *words, program=LUCID, expected: int = 0, umask: int = -1, **environment: str) -> str:
    command = [*program, "--home", home, *words]
    done = subprocess.run(
        command, env=os.environ | environment, input=b"bytes\n", capture_output=True, check=False, umask=umask
    )
    said = (done.stdout + done.stderr).decode(errors="replace")
    assert done.returncode == expected, said
    return said


@pytest.mark.parametrize("umask", [0o077, 0])
def test_commands_work_in_an_odd_home_and_an_ascii_locale(tmp_path: Path, umask: int) -> None:
    home, disk = tmp_path / ODD / ".lucid", tmp_path / "my disk"
    disk.mkdir(mode=0o700)
    for words in (
        INIT,
        ("record", "--input", "-"),
        ("verify", "last"),
        ("export", "last", "--in-page", "--out", disk / "Größe.html"),
        ("backup", "--to", disk),
        ("doctor",),
    ):
        run(home, *words, umask=umask, LC_ALL="C", PYTHONUTF8="0", PYTHONCOERCECLOCALE="0", https_proxy="not a url")
    assert home.stat().st_mode & 0o077 == 0
    assert [path for path in disk.rglob("*") if path.is_dir() and path.stat().st_mode & 0o022] == []


async def test_an_onion_service_works_in_an_odd_home(tmp_path: Path, private_tor) -> None:
    home = Home(tmp_path / ODD)
    home.path.mkdir(parents=True)

    async def greet(stream: trio.abc.Stream) -> None:
        await stream.send_all(b"hello")

    async with open_tor(tor_mode(home, home.config(), private_tor.torrc)) as tor, trio.open_nursery() as nursery:
        with trio.fail_after(PATIENCE_S):
            transport = OnionTransport(tor, os.urandom(32), plain_path(home.onion_socket))
            (address,) = await nursery.start(transport.listen, greet)
            await awaited("publication", lambda: tor.status().onions)
            async with await transport.dial(address, b"test") as stream:
                assert await stream.receive_some() == b"hello"
        nursery.cancel_scope.cancel()


async def test_a_proxy_that_never_answers_leads_to_advice(tmp_path: Path, private_tor) -> None:
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    proxy = f"http://127.0.0.1:{listener.socket.getsockname()[1]}"
    mode, said = ManagedTor(tmp_path / "tor", private_tor.torrc, proxy=proxy), list[str]()
    async with listener, open_tor(mode, TorLimits(stalled_s=1)) as tor, trio.open_nursery() as nursery:
        nursery.start_soon(wait_bootstrapped, tor, said.append)
        with trio.fail_after(PATIENCE_S):
            async with await listener.accept() as connection:
                assert (await connection.receive_some()).startswith(b"CONNECT 127.")
                await awaited("advice", lambda: f"cannot reach the Tor network; {UNREACHABLE_ADVICE}" in "".join(said))
        nursery.cancel_scope.cancel()


async def test_share_without_tor_prints_no_link_and_stores_no_session(tmp_path: Path) -> None:
    home, programs = tmp_path / "home", tmp_path / "bin"
    programs.mkdir()
    (programs / "setpriv").symlink_to(shutil.which("setpriv"))
    (programs / "dnf").touch(0o755)
    run(home, *INIT)
    async with virtual_display(320, 240) as display:
        said = run(home, "share", "--link", expected=3, PATH=str(programs), DISPLAY=display)
    assert said == "lucid-node: tor is not installed: dnf install tor\n"
    assert '"sessions": []' in run(home, "sessions", "--json")


async def test_sound_without_ffmpeg_names_the_package(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(sound.NoSoundError, match="ffmpeg is not installed: apt-get install ffmpeg"):
        await sound.check(str(tmp_path / "server"), "desktop")


def test_a_node_of_another_release_is_reported() -> None:
    assert restart_notice({"release": version("lucid-node")}) == ""
    assert "is Lucid 0.3.0 or earlier, but" in restart_notice({})


async def test_a_browser_in_a_snap_gets_a_file_that_it_can_read(tmp_path: Path) -> None:
    programs, handed = tmp_path / "bin", tmp_path / "handed"
    programs.mkdir()
    for name, text in (
        ("snap", ""),
        ("xdg-settings", "echo firefox_firefox.desktop"),
        ("browse", f"echo $1 >{handed}"),
    ):
        (programs / name).write_text(f"#!/bin/sh\n{text}\n")
        (programs / name).chmod(0o755)
    desktop = "DISPLAY=:4321", f"HOME={tmp_path}", f"PATH={programs}:{os.environ['PATH']}", f"BROWSER={programs}/browse"
    async with child(["env", *desktop, *LUCID, "--home", str(tmp_path / "home"), "open"]):
        await awaited("browser", lambda: handed.exists() and handed.read_text())
    assert handed.read_text().strip() == (tmp_path / "snap/firefox/common/lucid/open.html").as_uri()


def test_an_earlier_release_accepts_unedited_settings(tmp_path: Path) -> None:
    run(tmp_path / "home", *INIT)
    run(tmp_path / "home", "record", "--input", "-", program=unpack_program(tmp_path / "old"))


@pytest.mark.long
def test_the_last_release_damages_nothing_that_this_one_stored(tmp_path: Path) -> None:
    home, disk, old = tmp_path / "home", tmp_path / "disk", check_out_program("c0da4dcd", tmp_path / "old")
    disk.mkdir()
    run(home, *INIT)
    for label in ("gone", "call at 2:36 👩‍💻"):
        run(home, "record", "--input", "-")
        run(home, "label", "last", label)
        if label == "gone":
            run(home, "backup", "--to", disk)
            run(home, "delete", "last", "--yes", "--reason", "test")
    run(home, "hold", "last", "--reason", "case 7")
    run(home, "backup", "--to", disk)
    for words in (("sessions",), ("recover",), ("scrub",), ("record", "--input", "-"), ("backup", "--to", disk)):
        run(home, *words, program=old)
    run(home, "backup", "--to", disk)
    run(home, "scrub", "--no-repair")
    run(home, "verify", "log")
    run(home, "backup", "check", "--from", disk, "--all")
    (tmp_path / "phrase").write_text("correct horse battery")
    phrase = "--passphrase-file", tmp_path / "phrase"
    run(home, "keys", "export", "--out", tmp_path / "keys", *phrase)
    run(home, "backup", "restore", tmp_path / "new", "--from", disk, "--keys", tmp_path / "keys", *phrase)
    for each in (home, tmp_path / "new"):
        listed = run(each, "sessions", *phrase)
        assert ("call at 2:36 👩‍💻" in listed, "case 7" in listed, "gone" in listed) == (True, True, False)
