"""`./lucid visit`: try desktop sharing alone, as the owner in this terminal and as the guest in a browser.

The owner shares a desktop with a text editor by link, over a private Tor network, with the same command as users. The
guest opens the link in Firefox, or with `connect` if there is no browser. With `--transport loopback`, two nodes of one
network use an invitation instead.
At the end the recording is exported and verified, together with the guest's receipts.

With `--unattended`, the owner turns unattended access on instead, and the guest signs in twice to the same desktop.
"""

import argparse
import json
import os
import shutil
import signal
import subprocess
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory, mkdtemp
from typing import Final

import trio

from node.access.calls import apply_changes
from node.exits import DONE, CheckFailedError, UnavailableError
from node.home.data_directory import Home, display
from node.network_spec.network_file import Carrier
from node.runtime import entrypoint
from node.sharing.links.link import is_link
from node.testbed.cli_runner import command, run_command, sealing_signal
from node.testbed.demo import RUN
from node.testbed.devnet import POLL_S, devnet
from node.testbed.tor_browser import browser_command
from node.testbed.tor_network import tor_network
from node.text.console import Console, shell_word
from node.virtual_desktops.x_server import NoDisplayError, virtual_display
from pipeline.child import child
from pipeline.programs import enter
from pipeline.session import cause

SCREEN: Final = (1280, 720)
INVITED: Final = "lucid-node connect "
REACHABLE: Final = "The link is reachable now."
LETTER: Final = "letter.txt"
_UNATTENDED_TASKS: Final = (
    "First visit: type something in the desktop's terminal. Then press Ctrl-C here, and the guest leaves.",
    "Second visit: the same windows are still open. Press Ctrl-C here to finish.",
)


Guest = Callable[[str], list[str]]
"""Returns the command with which the guest opens a link or an invitation."""


@asynccontextmanager
async def _over_tor(root: Path, opens_browser: bool, console: Console) -> AsyncIterator[Guest]:
    """Run a private Tor network, and create the data directories `owner` and `guest` for it."""
    console.say("Starting a private Tor network on this machine.")
    owner, guest = root / "owner", root / "guest"
    for home in (owner, guest):  # the rest of the directory has the files that earlier guests saved
        shutil.rmtree(home, ignore_errors=True)
    with TemporaryDirectory(prefix="lucid-") as name:  # short, because the paths of sockets are limited
        async with tor_network(Path(name) / "tor") as network:
            for home in (owner, guest):
                await trio.run_process(
                    _command_line(home, "init", "--insecure-plaintext-keys"), capture_stdout=True, capture_stderr=True
                )
                Home(home).torrc.write_text(network.torrc, encoding="utf-8")
            socks = (await network.client(0)).socks

            def open_link(link: str) -> list[str]:
                if _has_firefox(opens_browser):
                    console.say(f"Opening the link in Firefox, set up like Tor Browser. It saves files in {root}.")
                    return browser_command(Path(mkdtemp(dir=name)) / "profile", socks, root, link)
                return _connect(guest, opens_browser, link)

            yield open_link


def _has_firefox(opens_browser: bool) -> bool:
    return opens_browser and display() is not None and shutil.which("firefox-esr") is not None


async def _visit_by_link(root: Path, opens_browser: bool, console: Console) -> int:
    async with _over_tor(root, opens_browser, console) as open_link:
        await _share(root, root / "owner", open_link, console)
    return await _prove(root / "owner", root, console)


async def _visit_unattended(root: Path, opens_browser: bool, console: Console) -> int:
    owner, alerts = root / "owner", root / "owner" / "alerts.jsonl"
    async with _over_tor(root, opens_browser, console) as open_link:
        Home(owner).write_settings({"alerts_desktop": False, "alerts_file": str(alerts)})
        key = (
            ()
            if _has_firefox(opens_browser)
            else ("--node", Home(root / "guest").node_id.read_text(encoding="utf-8").strip())
        )
        console.say("The owner runs `lucid-node access on laptop --no-service`.")
        console.say(f"That makes a sandboxed device. To manage it, run `lucid-node --home {shell_word(owner)} access`.")
        added = await trio.to_thread.run_sync(run_command, owner, ["access", "on", "laptop", "--no-service", *key])
        console.say(f"  link: {added['link']}", f"  second factor: {added.get('password', 'the key of its node')}")
        async with _listening(owner):
            console.say("No service is installed, so a restart of the listener stands in for the reboot.")
        async with _listening(owner):
            with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
                for task in _UNATTENDED_TASKS:
                    console.say(task)
                    async with trio.open_nursery() as nursery:
                        nursery.start_soon(_be_guest, open_link(added["link"]), console)
                        number = await anext(signals)
                        nursery.cancel_scope.cancel()
                    if number == signal.SIGTERM:
                        break
            await _stop_access(owner)
    for line in alerts.read_text(encoding="utf-8").splitlines() if alerts.exists() else ():
        console.say(f"The owner was alerted: {json.loads(line)['says']}")
    sessions = run_command(owner, ["sessions"])["sessions"]
    if not sessions:
        raise CheckFailedError("the guest never signed in, so nothing was recorded: sign in before you press Ctrl-C")
    checks = [await trio.run_process(_command_line(owner, "verify", row["session"]), check=False) for row in sessions]
    return max(done.returncode for done in checks)


@asynccontextmanager
async def _listening(owner: Path) -> AsyncIterator[None]:
    """Run the listener during the block, which starts once the address is published."""
    async with child(_command_line(owner, "access", "serve"), ending=signal.SIGTERM) as listener:
        while not ((state := await trio.to_thread.run_sync(apply_changes, Home(owner))) and state["published"]):
            if listener.process.poll() is not None:
                raise UnavailableError(
                    f"the listener has exited: run `lucid-node access serve --home {shell_word(owner)}`"
                )
            await trio.sleep(POLL_S)
        yield


async def _stop_access(owner: Path) -> None:
    """End the last visit, and wait until it is sealed: a child has only a few seconds to exit."""
    await trio.to_thread.run_sync(run_command, owner, ["access", "off"])
    while (state := await trio.to_thread.run_sync(apply_changes, Home(owner))) and state["desktops"]:  # noqa: ASYNC110
        await trio.sleep(POLL_S)


async def _visit_in_network(root: Path, opens_browser: bool, console: Console) -> int:
    console.say("Starting two nodes that connect over loopback on this machine.")
    async with devnet(root, 2, Carrier.LOOPBACK) as net:
        while net.connected_s is None:
            await net.refresh()
            await trio.sleep(POLL_S)
        owner, guest = (node.home.path for node in net.nodes)
        await _share(root, owner, partial(_connect, guest, opens_browser), console)
        return await _prove(owner, root, console)


async def _share(root: Path, owner: Path, guest: Guest, console: Console) -> None:
    """Share a desktop with a text editor until Ctrl-C, and start the guest as soon as it can connect."""
    async with virtual_display(*SCREEN) as screen:
        terminal = ["xterm", "-display", screen, "-fa", "Monospace", "-fs", "12", "-geometry", "110x34+40+40"]
        (root / LETTER).write_text("Type here once the owner has granted you the keyboard.\n\n", encoding="utf-8")
        terminal += ["-e", "nano", "--ignorercfiles", "+3", str(root / LETTER)]
        async with child(terminal), trio.open_nursery() as nursery:
            admit = "ask" if console.is_interactive else "auto"  # `share` cannot tell, because it prints to a pipe
            (transfers := root / "transfers").mkdir(exist_ok=True)
            command = _command_line(owner, "share", "--display", screen, "--admit", admit, "--files", str(transfers))
            sharing = await trio.lowlevel.open_process(command, stdout=subprocess.PIPE)
            nursery.start_soon(_end, sharing, nursery.cancel_scope)
            link, has_guest = "", False
            async for line in _lines(sharing):
                console.say(line)
                link = link or (line.strip() if is_link(line) else "")
                if INVITED in line or (line == REACHABLE and not has_guest):  # that line also follows each outage
                    has_guest = True
                    nursery.start_soon(_be_guest, guest(link or line.split()[-1]), console)
            await sharing.wait()
            nursery.cancel_scope.cancel()


def _connect(guest: Path, opens_browser: bool, invitation: str) -> list[str]:
    return _command_line(guest, "connect", invitation, *([] if opens_browser else ["--no-browser"]))


async def _prove(owner: Path, root: Path, console: Console) -> int:
    """Export the recording for an auditor, and verify it as the auditor would."""
    passphrase = root / "passphrase"
    bundle = root / "visit.bundle"
    passphrase.write_text("a passphrase for the demonstration\n", encoding="utf-8")
    bundle.unlink(missing_ok=True)
    exported = _command_line(owner, "export", "last", "--playable", "--playable-passphrase-file", str(passphrase))
    done = await trio.run_process([*exported, "--out", str(bundle)], check=False)
    if done.returncode == DONE:
        checked = _command_line(owner, "verify", str(bundle), "--seen", "--passphrase-file", str(passphrase))
        done = await trio.run_process(checked, check=False)
        console.say(
            f"To get the video, run `lucid-node extract {shell_word(bundle)} "
            f"--passphrase-file {shell_word(passphrase)} --out visit.mp4`"
        )
    return done.returncode


def _command_line(home: Path, *words: str) -> list[str]:
    return [word for word in command(home, words) if word != "--json"]


async def _lines(process: trio.Process) -> AsyncIterator[str]:
    """Yield a process's output line by line."""
    rest = ""
    assert process.stdout is not None
    async for part in process.stdout:
        *lines, rest = (rest + part.decode(errors="replace")).split("\n")
        for line in lines:
            yield line


async def _be_guest(words: list[str], console: Console) -> None:
    async with child(words, stdout=subprocess.PIPE, ending=signal.SIGTERM) as visiting:
        assert visiting.process.stdout is not None
        async for part in trio.lowlevel.FdStream(os.dup(visiting.process.stdout.fileno())):
            for line in filter(None, part.decode(errors="replace").splitlines()):
                console.say(f"  the guest: {line}")


async def _end(sharing: trio.Process, everything: trio.CancelScope) -> None:
    """End the session on the first Ctrl-C, and everything on the second."""
    with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
        request = sealing_signal()
        async for _ in signals:
            if sharing.returncode is not None:
                everything.cancel()
            sharing.send_signal(request)
            request = signal.SIGTERM


def main() -> int:
    """Run the demonstration."""
    parser = argparse.ArgumentParser(
        prog="./lucid visit",
        description="Share a desktop from this terminal, and connect to it as a guest in your browser.",
    )
    parser.add_argument(
        "--transport",
        choices=("tor", "loopback"),
        default="tor",
        help="tor: by link; loopback: by invitation (default: tor)",
    )
    parser.add_argument(
        "--no-browser", dest="browser", action="store_false", help="print the viewer's URL instead of opening it"
    )
    parser.add_argument(
        "--unattended", action="store_true", help="turn unattended access on, and sign in twice to the same desktop"
    )
    entrypoint.open_streams()
    options = parser.parse_args()
    if options.unattended and options.transport != "tor":
        parser.error("unattended access works only over Tor: leave --transport out")
    console = Console()
    root = RUN / f"visit-{options.transport}"
    visit = _visit_by_link if options.transport == "tor" else _visit_in_network
    if options.unattended:
        root, visit = RUN / "visit-unattended", _visit_unattended

    def work() -> int:
        try:
            return trio.run(visit, root, options.browser, console)
        except* NoDisplayError as group:
            raise UnavailableError(str(cause(group))) from group

    return entrypoint.run(work, lambda error: console.warn(f"lucid: {error}"), [RUN])


if __name__ == "__main__":
    os.umask(0o077)
    enter(main)
