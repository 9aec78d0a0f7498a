"""The `lucid-node` command line: the table of commands, and the code that runs one.

Each command's options, help and examples are defined by `define_COMMAND` in its module of node/commands. Only the
module of the command that was typed is imported, because importing them all takes over a second of CPU time.
"""

import argparse
import sys
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Final

from node.commands.invocation import Invocation
from node.commands.options import CommandParser
from node.exits import CommandError, UsageError
from node.home import data_directory
from node.runtime import entrypoint, portability
from node.runtime.checkout import check_environment
from node.runtime.shutdown import quit_as_terminate
from node.runtime.startup import permanent_imports
from node.text.console import Console, shell_word
from pipeline.programs import enter

COMMANDS: Final = {
    # By group, in the order of `--help-all`: the command, its summary, and its module below node/commands.
    "getting started": (
        ("open", "open the web UI, setting up and starting the node if needed", "getting_started.launcher"),
        ("init", "create a data directory with new keys and a configuration file", "getting_started.init"),
        ("record", "record a desktop, a file or a pipe as a session", "desktop.record"),
        ("share", "record a desktop and share it live with guests", "desktop.share"),
        ("connect", "view or control a desktop that you were invited to", "desktop.connect"),
        ("sessions", "list recorded sessions", "library.sessions"),
        ("verify", "verify a session or a proof bundle", "library.verify"),
        ("status", "show the state of the node and of its newest sessions", "getting_started.status"),
        ("doctor", "diagnose problems and suggest a fix for each", "getting_started.doctor"),
    ),
    "recording and sharing": (
        ("shares", "list and control the desktops that are being shared", "desktop.shares"),
        ("access", "let your devices open this machine's desktop while nobody is there", "access.access"),
        ("machines", "save and list the machines that `connect` reaches by name", "access.machines"),
        ("pause", "pause a recording", "desktop.record"),
        ("resume", "resume a paused recording", "desktop.record"),
        ("recover", "close sessions that were interrupted by a crash", "desktop.recover"),
        ("timestamps", "turn independent timestamps on or off, and request missing ones", "desktop.timestamps"),
        ("grants", "list or revoke the grants that let guests reconnect", "desktop.grants"),
        ("name", "give a name to a guest or another node, or list the names", "desktop.name"),
        ("policy", "check a policy file that limits what guests can do", "desktop.policy"),
    ),
    "managing sessions": (
        ("search", "find labels, guests, files and on-screen text in all sessions", "library.search"),
        ("extract", "decrypt a recording to a video or audit trail file", "library.extract"),
        ("export", "write a proof bundle that a third party can verify", "library.export"),
        ("import", "add another node's playable bundle to the library", "library.importing"),
        ("label", "set or remove the label of a session", "library.label"),
        ("note", "add a note to a session, or remove one", "library.label"),
        ("hold", "place or release a legal hold on a session", "library.label"),
        ("delete", "delete recordings and their copies", "library.delete"),
        ("scrub", "check all sessions for damage, and repair them", "library.scrub"),
    ),
    "keys, backups and storage": (
        ("keys", "show, export, import, check or rotate keys", "storage.keys"),
        ("pair", "share your keys with another device of yours", "storage.pair"),
        ("archive", "deliver recordings to an archive, or collect those of workstations", "storage.archive"),
        ("backup", "create and manage encrypted backups", "backups.backup"),
        ("restore", "fetch your sessions from the network's storage nodes", "storage.restore"),
        ("store", "manage where the records and replicas are stored", "storage.store"),
    ),
    "running a node": (
        ("network", "create, inspect or join a network", "operation.network"),
        ("run", "run the node in the foreground", "operation.run"),
        ("quit", "stop the running node", "getting_started.launcher"),
        ("service", "run the node as a systemd service", "operation.service"),
        ("web", "manage access to the web UI and the HTTP API", "operation.web"),
        ("log", "show who watched, exported or changed what", "operation.log"),
        ("alerts", "show active and recent alerts", "operation.alerts"),
        ("report", "summarise the node's recent activity", "operation.report"),
        ("metrics", "print the node's metrics in Prometheus text format", "operation.metrics"),
        ("update", "manage automatic updates", "operation.update"),
        ("onion", "show or rotate the node's onion address", "operation.onion"),
        ("checkpoint", "start a node from a finalised checkpoint instead of the genesis", "operation.checkpoint"),
        ("leave", "hand over stored replicas and leave the network permanently", "operation.leave"),
    ),
    "rewards, payouts and governance": (
        ("earnings", "show the LUCID that this node earned and the USDT it was paid", "money.earnings"),
        ("explain", "explain a node's credits and its weight in leader election", "money.explain"),
        ("pool", "combine the work and the rewards of several nodes", "money.pool"),
        ("account", "create accounts and transfer coins on the network's chain", "money.account"),
        ("wallet", "show and manage this node's TRON account", "money.wallet_account"),
        ("withdraw", "send USDT or TRX from this node's TRON account", "money.wallet_account"),
        ("payroll", "calculate and compare the payroll of a payout period", "money.payroll"),
        ("payout", "pay a payroll in USDT from the 2-of-3 multisig treasury", "money.payout"),
        ("treasury", "move the treasury's other money, and manage its routers", "money.treasury"),
        ("governance", "list, create and vote on proposals", "money.governance"),
    ),
    "installation and development": (
        ("install-tor", "install a tor that is recent enough for the public Tor network", "installation.install_tor"),
        ("completion", "install shell completions and man pages", "installation.completion"),
        ("image", "prepare a Raspberry Pi card or a container image", "installation.image"),
        ("release", "publish signed releases of Lucid", "installation.release"),
        ("devnet", "run a local test network", "installation.devnet"),
        ("sandbox", "run a local TRON simulator for testing payouts", "installation.sandbox"),
    ),
}
COMMON: Final = (
    *("open", "init", "record", "share", "connect", "sessions", "verify", "status", "doctor"),
    *("search", "extract", "export", "delete", "backup", "quit"),
)
"""The commands that `--help` describes."""
ALIASES: Final = {"grants": ("again",), "extract": ("play",)}
"""The names that commands had in earlier releases."""


class _Version(argparse.Action):
    """The `--version` option. The version is looked up on demand, because that is as slow as all other imports."""

    def __call__(self, parser: argparse.ArgumentParser, *_: object) -> None:
        from importlib.metadata import version

        print(f"lucid-node {version('lucid-node')}")
        parser.exit()


class _HelpAll(argparse.Action):
    """The `--help-all` option."""

    def __call__(self, parser: argparse.ArgumentParser, *_: object) -> None:
        assert isinstance(parser, CommandParser)
        print(parser.format_help(is_complete=True), end="")
        parser.exit()


def _define(module: str, command: CommandParser) -> None:
    if command.name not in portability.PORTABLE_COMMANDS:
        portability.require_linux(f"`{command.prog}`")
    with permanent_imports():
        definitions = import_module(f"node.commands.{module}")
    getattr(definitions, f"define_{command.name.replace('-', '_')}")(command)


def _lazy_parser() -> CommandParser:
    """Return a parser that imports a command's module when it parses that command."""
    program = CommandParser(prog="lucid-node")
    program.summary = "share and record desktops over Tor, with encrypted recordings that anyone can verify"
    program.describe(
        None,
        "Run `lucid-node COMMAND --help` for the options and examples of a command.",
        *([] if portability.IS_LINUX else ["On this system only `verify` and `extract` work, with bundle files."]),
        examples=["lucid-node init", "lucid-node record --duration 10s", "lucid-node verify last"],
    )
    program.add_argument("--version", action=_Version, nargs=0, help="print the version and exit")
    program.add_argument("--help-all", action=_HelpAll, nargs=0, help="describe every command and exit")
    program.keep_abbreviations("--help", "--home")
    program.common = COMMON
    program.add_global_options()
    program.set_defaults(full_parser=parser, keeps_root=False, installs_service=False)
    for group, commands in COMMANDS.items():
        for name, summary, module in commands:
            program.add_command(name, summary, partial(_define, module), aliases=ALIASES.get(name, ()), group=group)
    return program


def parser() -> CommandParser:
    """Return the complete parser, for shell completion, man pages and the reference. This imports every command."""
    program, *_commands = _lazy_parser().walk()
    return program


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command and return its exit code. An error is reported as one line on stderr."""
    entrypoint.open_streams()
    portability.enable_escape_sequences()
    words = sys.argv[1:] if argv is None else argv
    crash_directories = list[Path]()
    console = Console(as_json="--json" in words)
    other_home: data_directory.Home | None = None

    def report_error(error: CommandError) -> None:
        console.warn(f"lucid-node: {error}")
        console.result(error.to_json())

    def work() -> int:
        nonlocal other_home
        check_environment()
        try:
            invocation = Invocation(_lazy_parser(), words)
        except UsageError as error:
            report_error(error)
            raise SystemExit(error.code) from None
        console.as_json = invocation.as_json
        home = invocation.find_home()
        other_home = home if invocation.home and not _is_default(home) else None
        return invocation.run(home, console, crash_directories.append)

    code = entrypoint.run(quit_as_terminate()(work), report_error, crash_directories)
    if other_home is not None and console.has_suggested and console.err.isatty():
        console.warn(f"To run a suggested command on this node, add --home {shell_word(other_home.path)}")
    return code


def _is_default(home: data_directory.Home) -> bool:
    """Return whether a command without --home uses this data directory."""
    with suppress(UsageError):
        return data_directory.home(None).path == home.path
    return False


if __name__ == "__main__":
    enter(main)
