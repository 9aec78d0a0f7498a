"""Run every command of the manual as written, and compare its output with the page (see tests/system/manual.py).

After changing a message, run this file with LUCID_REFRESH_MANUAL=1 to rewrite the output; `-k` selects a page.
"""

import os
import re
import shutil
import signal
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, chdir
from dataclasses import dataclass
from pathlib import Path
from subprocess import STDOUT
from typing import Final
from unittest.mock import patch

import pytest
import trio

from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from pipeline.programs import python_command
from tests.fork_server import START_UP_VARIABLES
from tests.pipeline.speaker import sound_server
from tests.system.gaps import without_busy_gaps
from tests.system.homes import Homes, poll_until
from tests.system.manual import OMITTED, PAGES, ROOT, VARIES, commands, matches, replace_output
from tests.system.waiting import within

pytestmark = pytest.mark.system

REFRESH: Final = "LUCID_REFRESH_MANUAL" in os.environ
WEB_ADDRESS: Final = "127.0.0.1:8080"
INIT: Final = "lucid-node init --insecure-plaintext-keys"  # a passphrase costs CPU time in every later command
RECORD: Final = "echo 'any bytes' | lucid-node record --input -"
BACK_UP: Final = "mkdir -p usb/lucid && lucid-node backup --to usb/lucid"
JOIN: Final = f"{INIT} --network club.network"
RECORD_SCREEN: Final = "lucid-node record --duration 1s"
CREATE: Final = "lucid-node network create club --mode sandbox --out club.network --replicas-gb 1"
RUN: Final = "lucid-node run"

MODULES: Final = {"lucid-node": "node", "lucid-netsim": "netsim"}
PLAIN: Final = re.compile(r"(?:(echo '[^']*') \| )?(lucid-(?:node|netsim) [^|&;<>`(]*)")
"""A command that needs a shell only for its words and for text on its input. The fork server can start it."""
PROGRESS: Final = re.compile(r"^lucid-netsim: [\d.]+% .* left\n", re.MULTILINE)
"""A line that a simulation prints only if the machine is slow or busy."""
LANGUAGE_VARIABLES: Final = ("LANG", "LANGUAGE", "LC_ALL", "LC_MESSAGES")

FOREGROUND: Final = {"run": r"lucid-node web link", "share": r"`help`", "connect": r"http://127\.0\.0\.1"}
"""The commands that run until they are stopped, each with a pattern for the line that ends its start-up."""
VARIABLES: Final = {
    "IDENTITY": r"identity +([0-9a-f]{64})",
    "BOOTSTRAP": r"(\w+@/onion3/\S+)",
    "INVITATION": r"lucid-node connect (\S{40,})",
    "ARCHIVE_KEY": r"This node's key +([0-9a-f]{64})\n.*\nIt delivers to no archive",
    "WORKSTATION_KEY": r"archive accept NAME ([0-9a-f]{64})",
    "TOKEN": r"(?m)^ +([\w-]{43})$",
}
"""The values that a reader copies from the output of an earlier command."""


@dataclass(frozen=True, slots=True)
class Prerequisites:
    """The state in which a guide expects its reader's machine."""

    commands: tuple[tuple[str, str], ...] = ()
    """The user and the text of each command that runs before the guide's own."""
    display: bool = False
    sound: bool = False
    network: bool = False
    """Whether `club.network` exists and its first node runs. It is a devnet on loopback, so no tor starts."""


PREREQUISITES: Final = {
    "docs/guide/03-record.md": Prerequisites((("", INIT),), display=True),
    "docs/guide/04-find-and-watch.md": Prerequisites((("", INIT), ("", RECORD_SCREEN)), display=True),
    "docs/guide/05-prove.md": Prerequisites((("", INIT), ("", RECORD))),
    "docs/guide/07-back-up.md": Prerequisites((("", "lucid-node init"), ("", RECORD))),
    "docs/guide/08-network.md": Prerequisites((("alice", INIT),)),
    "docs/guide/09-volunteer.md": Prerequisites(network=True),
    "docs/guide/12-troubleshoot.md": Prerequisites((("", INIT),)),
    "docs/guide/13-archive.md": Prerequisites(
        (
            *((user, INIT) for user in ("archive", "ann", "bob", "cy")),
            ("bob", RECORD),
            ("archive", "echo 'staple gun mystery novel' > exhibit.passphrase"),
        ),
        display=True,
    ),
    "docs/reference/access.md": Prerequisites((("", INIT),)),
    "docs/reference/archive.md": Prerequisites((("archive", INIT), ("cy", INIT), ("cy", RECORD))),
    "docs/reference/backups.md": Prerequisites((("", "lucid-node init"), ("", RECORD))),
    "docs/reference/keys.md": Prerequisites((("", "lucid-node init"), ("", RECORD))),
    "docs/reference/library.md": Prerequisites((("", INIT), ("", RECORD))),
    "docs/reference/monitoring.md": Prerequisites(
        (("", INIT), ("", """printf '[alerts]\\nfile = "%s"\\n' ~/alerts.jsonl > ~/.lucid/config.toml"""))
    ),
    "docs/reference/network.md": Prerequisites((("alice", INIT), ("bob", INIT), ("alice", f"{CREATE} --rules 4"))),
    "docs/reference/proofs.md": Prerequisites((("", INIT), ("", RECORD))),
    "docs/reference/recording.md": Prerequisites((("", INIT),), display=True, sound=True),
    "docs/reference/recovery.md": Prerequisites(
        (("", "lucid-node init"), ("", RECORD), ("", BACK_UP), ("", "rm ~/.lucid/store/data.mdb"))
    ),
    "docs/reference/sharing.md": Prerequisites(
        (("owner", JOIN), ("guest", JOIN), ("owner", RUN), ("guest", RUN)), display=True, network=True
    ),
    "docs/reference/simulator.md": Prerequisites(
        (("", "lucid-netsim run bootstrap --nodes 10 --minutes 15 --out report"),)
    ),
    "docs/reference/storage.md": Prerequisites((("", INIT), ("", RECORD))),
    "docs/reference/voters.md": Prerequisites((("", JOIN), ("", RUN)), network=True),
    "docs/reference/web.md": Prerequisites(
        (("", JOIN), ("", RECORD), ("", RUN), ("", "echo 'staple gun mystery' > ann.passphrase")), network=True
    ),
}


def start_up_variables() -> dict[str, str]:
    """Return the variables that a program must share with the fork server, except a language other than English."""
    return {
        name: value
        for name, value in os.environ.items()
        if os.fsencode(name).startswith(START_UP_VARIABLES)
        and (name not in LANGUAGE_VARIABLES or value.startswith(("C", "en")))
    }


class Terminal:
    """A shell for the users of one guide. They share a working directory, which stands in for sending files."""

    def __init__(self, directory: Path, stack: AsyncExitStack) -> None:
        self._directory = directory
        self._stack = stack
        self._web_address = WEB_ADDRESS
        programs = directory / "bin"
        programs.mkdir()
        for name, module in MODULES.items():
            (programs / name).write_text(f'#!/bin/sh\nexec "{sys.executable}" -P -m {module} "$@"\n')
            (programs / name).chmod(0o755)
        (directory / "passphrase").write_text("correct horse battery\n")
        self.environment = start_up_variables() | {
            "PATH": f"{programs}:{os.environ['PATH']}",
            "LUCID_PASSPHRASE_FILE": str(directory / "passphrase"),
            "TZ": "UTC",
        }

    async def run(self, user: str, text: str) -> str:
        """Run a command and return its output as the manual shows it. A foreground command keeps running."""
        home = self._directory / "users" / (user or "reader")
        home.mkdir(parents=True, exist_ok=True)
        environment = self.environment | {"HOME": str(home)}
        text = text.replace(WEB_ADDRESS, self._web_address)
        words = text.split()
        if words[0] == "lucid-node" and words[1] in FOREGROUND:
            output = await self._start(text, environment, FOREGROUND[words[1]])
        else:
            output = await self._finish(text, environment)
        if words[:2] == RUN.split():
            # If another test has the default port, the node picks a free one.
            self._web_address = re.findall(r"http://(127\.0\.0\.1:\d+)", output)[0]
            await poll_until(home / ".lucid", lambda status: bool(status["peers"]))
        for name, pattern in VARIABLES.items():
            if match := re.search(pattern, output):
                self.environment[name] = match[1]
        output = output.replace(str(home), "~").replace(f"{self._directory}/", "")
        output = output.replace(f"records, from {os.uname().nodename}", "records, from laptop")
        return without_busy_gaps(output.replace(self._web_address, WEB_ADDRESS))

    async def _finish(self, text: str, environment: dict[str, str]) -> str:
        if not (plain := PLAIN.fullmatch(text)):
            return await self._shell(text, environment)
        given = await self._shell(plain[1], environment) if plain[1] else ""
        return await self._output(await self._expand(plain[2], environment), environment, given)

    async def _expand(self, text: str, environment: dict[str, str]) -> list[str]:
        """Return the command line that the shell would run for one of Lucid's programs."""
        program, *words = (await self._shell(f"printf '%s\\0' {text}", environment)).split("\0")[:-1]
        return python_command(MODULES[program], *words)

    async def _shell(self, text: str, environment: dict[str, str]) -> str:
        return await self._output(["bash", "-euo", "pipefail", "-c", text], environment)

    async def _output(self, command: list[str], environment: dict[str, str], given: str = "") -> str:
        with within(lambda: f"{command} has not ended"):
            done = await trio.run_process(
                command,
                stdin=given.encode(),
                cwd=self._directory,
                env=environment,
                capture_stdout=True,
                stderr=STDOUT,
                check=False,
            )
        assert done.returncode == 0, f"{command}\n{done.stdout.decode()[-2000:]}"
        return PROGRESS.sub("", done.stdout.decode())

    async def _start(self, text: str, environment: dict[str, str], ready: str) -> str:
        log = self._directory / f"{Path(environment['HOME']).name}-{text.split()[1]}.log"
        command = await self._expand(text, environment)
        errors = log.with_suffix(".errors")
        with (
            log.open("wb") as out,
            errors.open("wb") as file,
            chdir(self._directory),
            patch.dict(os.environ, environment, clear=True),
        ):
            running = child(command, stdout=out.fileno(), stderr=file.fileno(), ending=signal.SIGTERM)
            await self._stack.enter_async_context(running)
        with within(lambda: f"`{text}` has not started: {log.read_text()}{errors.read_text()[-2000:]}"):
            while not (match := re.match(rf"(?s:.*?){ready}.*\n", log.read_text())):
                await trio.sleep(0.1)
        return match[0]


@asynccontextmanager
async def prepare(needs: Prerequisites, directory: Path) -> AsyncIterator[Terminal]:
    """Provide a terminal on a machine that meets a guide's prerequisites."""
    async with AsyncExitStack() as stack:
        terminal = Terminal(directory, stack)
        if needs.network:
            homes = Homes(directory / "others")
            homes.make([0])
            shutil.copy(homes.folder / "file", directory / "club.network")
            await stack.enter_async_context(homes.daemon(0))
        if needs.display:
            terminal.environment["DISPLAY"] = await stack.enter_async_context(virtual_display(640, 360))
            if "XAUTHORITY" in os.environ:
                terminal.environment["XAUTHORITY"] = os.environ["XAUTHORITY"]
        if needs.sound:
            terminal.environment["PULSE_SERVER"] = f"unix:{await stack.enter_async_context(sound_server(directory))}"
        for user, text in needs.commands:
            await terminal.run(user, text)
        yield terminal


@pytest.mark.parametrize(
    "name", [name for name in PAGES if any(command.is_run for command in commands((ROOT / name).read_text()))]
)
async def test_manual_commands_run_and_print_documented_output(name: str, tmp_path: Path) -> None:
    page = (ROOT / name).read_text()
    outdated = dict[tuple[int, int], str]()
    async with prepare(PREREQUISITES.get(name, Prerequisites()), tmp_path) as terminal:
        for command in commands(page):
            if not command.is_run:
                continue
            real = await terminal.run(command.user, command.text)
            if command.output is None or (command.marker == VARIES and not REFRESH):
                continue
            shown = page[slice(*command.output)]
            # A refresh also rewrites output that still matches, so that the IDs on a page agree with each other.
            if not matches(shown, real) or (REFRESH and OMITTED not in shown.splitlines()):
                outdated[command.output] = re.sub(r"(lucid-visit:\S{60})\S+", r"\1…", real)  # too long to show
    if REFRESH:
        (ROOT / name).write_text(replace_output(page, outdated))
        return
    differences = [f"{name} shows:\n{page[slice(*span)]}real output:\n{real}" for span, real in outdated.items()]
    assert not differences, "\n".join(
        [*differences, f"set LUCID_REFRESH_MANUAL=1 to rewrite it; {OMITTED} omits lines"]
    )
