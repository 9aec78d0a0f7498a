"""The command line: its words stand in node/words, what they do in node/commands.

Exit codes: 0 done, 1 the answer is no, 2 usage or configuration, 3 could not be done now, 4 a fault of the program.
"""

import argparse
import os
import sys
from collections.abc import Sequence
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

from node import config, entrypoint, value_parsers
from node.console import Console, shell_word
from node.exits import EPILOG, UsageError
from node.shutdown import quit_as_terminate
from node.words import (
    Add,
    backups,
    deleting,
    home,
    keys,
    machines,
    money,
    networks,
    proofs,
    recording,
    releasing,
    running,
    sessions,
    stores,
)

if TYPE_CHECKING:
    _Commands = argparse._SubParsersAction["_Parser"]


class _Version(argparse.Action):
    """Prints the version; looked up only when asked for, since that takes as long as all other imports together."""

    def __call__(self, parser: argparse.ArgumentParser, *_: object) -> None:
        from importlib.metadata import version

        print(f"lucid-node {version('lucid-node')}")
        parser.exit()


class _Parser(argparse.ArgumentParser):
    """Reads each argument as its kind asks for, which is what the help calls it, before its type looks at it."""

    def _get_value(self, action: argparse.Action, arg_string: str) -> Any:
        read = value_parsers.KINDS.get(action.metavar)
        if read is not None and not arg_string and action.default is not argparse.SUPPRESS:
            raise argparse.ArgumentError(action, "is empty: a shell's variable may have no value")
        try:
            text = arg_string if read is None else read(arg_string)
        except argparse.ArgumentTypeError as error:
            raise argparse.ArgumentError(action, str(error)) from error
        return super()._get_value(action, text)

    def error(self, message: str) -> NoReturn:
        """What is wrong with the words, and where the right ones stand."""
        raise UsageError(f"{message.removeprefix('argument ')} (`{self.prog} --help` lists what there is)")


def _common() -> _Parser:
    """The options that every command takes."""
    common = _Parser(add_help=False)
    add = common.add_argument
    add("--home", metavar="DIR", default=argparse.SUPPRESS, help="this node's directory (LUCID_HOME, ~/.lucid)")
    add("--json", action="store_true", default=argparse.SUPPRESS, help="one JSON object on the last line")
    opens = "its first line opens the key vault (LUCID_PASSPHRASE_FILE)"
    add("--passphrase-file", metavar="FILE", default=argparse.SUPPRESS, help=opens)
    return common


def _adder(common: _Parser, commands: "_Commands") -> Add:
    """Adds a command: its name, what it does, and the function behind it as "module:function"."""

    def add(name: str, does: str, target: str) -> argparse.ArgumentParser:
        made = commands.add_parser(name, help=does, description=does, parents=[common], epilog=EPILOG)
        made.set_defaults(target=target)
        return made

    return add


def _machines(common: _Parser, commands: "_Commands") -> None:
    """Add what has this machine run a node by itself, and others."""
    units = commands.add_parser("service", help="have systemd start the node on boot", epilog=EPILOG)
    running.service(_adder(common, units.add_subparsers(metavar="install|status|uninstall", required=True)))
    made = commands.add_parser("image", help="have another machine become a node at its first start", epilog=EPILOG)
    machines.images(_adder(common, made.add_subparsers(metavar="seed|oci", required=True)))


def _releases(common: _Parser, commands: "_Commands") -> None:
    """Add what takes releases, and what publishes them."""
    newer = commands.add_parser("update", help="have this node take new releases by itself", epilog=EPILOG)
    running.updates(_adder(common, newer.add_subparsers(metavar="status|check|now|pin|unpin|follow", required=True)))
    made = commands.add_parser(
        "release", help="publish releases of this program, signed by several people", epilog=EPILOG
    )
    releasing.releasing(
        _adder(
            common, made.add_subparsers(metavar="begin|publish|sign|show|renew|withdraw|key|replace-key", required=True)
        )
    )


def _safekeeping(common: _Parser, commands: "_Commands", add: Add) -> None:
    """Add what looks after a home, and what copies it."""
    told = running.alerts(add)
    running.alerting(_adder(common, told.add_subparsers(metavar="test|rules", parser_class=_Parser)))
    copied = backups.backup(add)
    backups.copies(
        _adder(common, copied.add_subparsers(metavar="list|restore|drill|forget|unlock", parser_class=_Parser))
    )
    places = commands.add_parser("store", help="where the records are: in this home, or in MongoDB", epilog=EPILOG)
    stores.stores(_adder(common, places.add_subparsers(metavar="status|move|adopt|drop|cluster", required=True)))
    home.checking(add)


def parser() -> argparse.ArgumentParser:
    """The whole command line."""
    common = _common()
    whole = _Parser(
        prog="lucid-node",
        parents=[common],
        description="Record remote-desktop sessions into sealed chunks that anyone can verify and nobody can quietly change.",
        epilog=EPILOG,
    )
    whole.add_argument("--version", action=_Version, nargs=0, help="print the version")
    commands = whole.add_subparsers(metavar="COMMAND", required=True)
    add = _adder(common, commands)
    home.making(add)
    files = commands.add_parser("network", help="make, show or join a network by its file", epilog=EPILOG)
    networks.networks(_adder(common, files.add_subparsers(metavar="create|revise|show|join|update", required=True)))
    onion = add("onion", "show the onion under which this node is met, and how old it is", "onion:show")
    networks.onions(_adder(common, onion.add_subparsers(metavar="rotate", parser_class=_Parser)))
    votes = commands.add_parser("governance", help="see and take part in what the nodes vote on", epilog=EPILOG)
    networks.voting(_adder(common, votes.add_subparsers(metavar="list|propose|vote|execute", required=True)))
    shares = commands.add_parser("payroll", help="what a MONTH pays to whom, and whether others agree", epilog=EPILOG)
    money.payrolls(_adder(common, shares.add_subparsers(metavar="show|export|check", required=True)))
    paying = commands.add_parser("payout", help="pay a MONTH's payroll in USDT, signed by two of three", epilog=EPILOG)
    money.payouts(
        _adder(
            common, paying.add_subparsers(metavar="found|prepare|pass|attest|sign|send|elsewhere|pause", required=True)
        )
    )
    points = commands.add_parser("checkpoint", help="begin at a final checkpoint from a file", epilog=EPILOG)
    networks.checkpoints(_adder(common, points.add_subparsers(metavar="save|show|load", required=True)))
    running.running(add)
    _machines(common, commands)
    _releases(common, commands)
    pages = commands.add_parser("web", help="who may open this node's page, and its API", epilog=EPILOG)
    parts = pages.add_subparsers(metavar="link|account|token", required=True)
    running.page(_adder(common, parts))
    who = parts.add_parser("account", help="people who sign in", epilog=EPILOG)
    running.page_accounts(_adder(common, who.add_subparsers(metavar="add|remove|list", required=True)))
    programs = parts.add_parser("token", help="programs that ask the API", epilog=EPILOG)
    running.page_tokens(_adder(common, programs.add_subparsers(metavar="add|revoke|list", required=True)))
    recording.recording(add)
    recording.sharing(add)
    rules = commands.add_parser("policy", help="check what a file allows guests of a shared desktop", epilog=EPILOG)
    recording.policies(_adder(common, rules.add_subparsers(metavar="check", required=True)))
    sessions.sessions(add)
    deleting.deleting(add)
    proofs.proofs(add)
    _safekeeping(common, commands, add)
    pairs = commands.add_parser("pair", help="offer this home's keys to another device, or list them", epilog=EPILOG)
    keys.pairing(_adder(common, pairs.add_subparsers(metavar="offer|devices", required=True)))
    exports = commands.add_parser("keys", help="show, export, import, rotate or try the keys of a home", epilog=EPILOG)
    coins = commands.add_parser(
        "account", help="make an account for people, send coins, collect what former accounts have", epilog=EPILOG
    )
    keys.accounts(_adder(common, coins.add_subparsers(metavar="create|send|collect", required=True)))
    money.withdrawing(add)
    held = add("wallet", "show what this node's account has on TRON, and what a payment costs now", "tron:wallet")
    more = _adder(
        common,
        held.add_subparsers(metavar="stake|unstake|claim|lend|keys|read|sign|send|signers", parser_class=_Parser),
    )
    money.stakes(more)
    shown = money.wallet(more)
    money.tokens(_adder(common, shown.add_subparsers(metavar="new", parser_class=_Parser)))
    whole.set_defaults(parser=whole)
    keys.keys(
        _adder(common, exports.add_subparsers(metavar="show|export|import|rotate|drill|seal-tpm|reader", required=True))
    )
    return whole


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command and return its exit code; what ends it early becomes one sentence on stderr."""
    entrypoint.open_streams()
    words, folders = sys.argv[1:] if argv is None else argv, list[Path]()
    console = Console(as_json="--json" in words)

    other_home: config.Home | None = None

    def tell(sentence: str, code: int) -> None:
        console.warn(f"lucid-node: {sentence}")
        console.result({"error": sentence, "code": code})

    def work() -> int:
        nonlocal other_home
        try:
            args = parser().parse_args(words)
        except UsageError as error:
            tell(str(error), error.code)
            raise SystemExit(error.code) from None
        for name in ("home", "json", "passphrase_file"):
            if not hasattr(args, name):
                setattr(args, name, None)
        console.as_json = bool(args.json)
        home = config.home(args.home)
        other_home = home if args.home and not _is_default(home) else None
        module, _, function = args.target.partition(":")
        if os.geteuid() == 0 and module not in {"service", "update"}:
            _work_as_owner(home, console)
        folders.extend([home.path] if home.path.is_dir() else [])
        _name_last(args, home)
        with quit_as_terminate():
            code: int = getattr(import_module(f"node.commands.{module}"), function)(args, home, console)
        return code

    code = entrypoint.run(work, tell, folders)
    if other_home is not None and console.has_suggested and console.err.isatty():
        console.warn(f"To run a suggested command on this node, add --home {shell_word(other_home.path)}")
    return code


def _is_default(home: config.Home) -> bool:
    """Return whether a command without --home uses this data directory."""
    with suppress(UsageError):
        return config.home(None).path == home.path
    return False


def _name_last(args: argparse.Namespace, home: config.Home) -> None:
    """Put the id of the youngest session where it is called `last`."""
    for argument in ("session", "what"):
        said = getattr(args, argument, None)
        names = said if isinstance(said, list) else [said]
        if value_parsers.LAST in names:
            from node.sessions.read_home import youngest

            names = [youngest(home).hex() if one == value_parsers.LAST else one for one in names]
            setattr(args, argument, names if isinstance(said, list) else names[0])


def _work_as_owner(home: config.Home, console: Console) -> None:
    """Root leaves nothing in another's home that its owner could not use."""
    from node.ownership import become

    if (owner := become(home.path)) is not None:
        given = f"; {owner.given} files in it belonged to root, and are theirs again" if owner.given else ""
        console.warn(f"working as {owner.name}, to whom {home.path} belongs{given}")
        if owner.folder is not None:
            config.set_user_folder(owner.folder)


if __name__ == "__main__":
    sys.exit(main())
