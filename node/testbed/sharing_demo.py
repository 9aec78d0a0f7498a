"""`./lucid visit`: try desktop sharing alone, as the owner in this terminal and as the guest in a browser.

Two nodes connect over a private Tor network. One shares a desktop with a text editor, and the other connects to it,
with the same commands as users. At the end the recording is exported and verified, together with the guest's receipts.
"""

import argparse
import os
import signal
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Final

import trio

from node import entrypoint
from node.console import Console
from node.exits import DONE, UnavailableError
from node.network_spec.network_file import Carrier
from node.testbed.cli_runner import command
from node.testbed.demo import RUN
from node.testbed.devnet import POLL_S, devnet
from pipeline.child import child
from pipeline.session import cause
from pipeline.sources.desktop import NoDisplayError, virtual_display

SCREEN: Final = (1280, 720)
INVITED: Final = "lucid-node connect "
LETTER: Final = "letter.txt"


async def _visit(root: Path, carrier: Carrier, options: argparse.Namespace, console: Console) -> int:
    console.say(
        f"Starting two nodes that connect over {'a private Tor network' if carrier is Carrier.TOR else 'loopback'} on "
        "this machine."
    )
    async with devnet(root, 2, carrier) as net, virtual_display(*SCREEN) as display:
        while net.connected_s is None:
            await net.refresh()
            await trio.sleep(POLL_S)
        owner, guest = (node.home.path for node in net.nodes)
        terminal = ["xterm", "-display", display, "-fa", "Monospace", "-fs", "12", "-geometry", "110x34+40+40"]
        (root / LETTER).write_text("Type here once the owner has granted you the keyboard.\n\n")
        terminal += ["-e", "nano", "--ignorercfiles", "+3", str(root / LETTER)]
        async with child(terminal), trio.open_nursery() as nursery:
            sharing = await trio.lowlevel.open_process(
                _command_line(owner, "share", "--display", display), stdout=subprocess.PIPE
            )
            nursery.start_soon(_end, sharing, nursery.cancel_scope)
            async for line in _lines(sharing):
                console.say(line)
                if INVITED in line:
                    words = ["connect", line.split()[-1], *([] if options.browser else ["--no-browser"])]
                    nursery.start_soon(_be_guest, _command_line(guest, *words), console)
            await sharing.wait()
            nursery.cancel_scope.cancel()
        return await _prove(owner, root, console)


async def _prove(owner: Path, root: Path, console: Console) -> int:
    """Export the recording for an auditor, and verify it as the auditor would."""
    passphrase = root / "passphrase"
    bundle = root / "visit.bundle"
    passphrase.write_text("a passphrase for the demonstration\n")
    bundle.unlink(missing_ok=True)
    exported = _command_line(owner, "export", "last", "--playable", "--playable-passphrase-file", str(passphrase))
    done = await trio.run_process([*exported, "--out", str(bundle)], check=False)
    if done.returncode == DONE:
        checked = _command_line(owner, "verify", str(bundle), "--seen", "--passphrase-file", str(passphrase))
        done = await trio.run_process(checked, check=False)
        console.say(
            f"To get the video, run `lucid-node extract {bundle} --passphrase-file {passphrase} --out visit.mp4`"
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
        async for _ in signals:
            if sharing.returncode is not None:
                everything.cancel()
            sharing.terminate()


def main() -> int:
    """Run the demonstration."""
    parser = argparse.ArgumentParser(
        prog="./lucid visit",
        description="Share a desktop from this terminal, and connect to it as a guest in your browser.",
    )
    parser.add_argument(
        "--transport", choices=("tor", "loopback"), default="tor", help="how the nodes connect (default: tor)"
    )
    parser.add_argument(
        "--no-browser", dest="browser", action="store_false", help="print the viewer's URL instead of opening it"
    )
    entrypoint.open_streams()
    options = parser.parse_args()
    console = Console()
    root = RUN / f"visit-{options.transport}"
    carrier = Carrier[options.transport.upper()]

    def work() -> int:
        try:
            return trio.run(_visit, root, carrier, options, console)
        except* NoDisplayError as group:
            raise UnavailableError(str(cause(group))) from group

    return entrypoint.run(work, lambda sentence, _code: console.warn(f"lucid: {sentence}"), [RUN])


if __name__ == "__main__":
    os.umask(0o077)
    sys.exit(main())
