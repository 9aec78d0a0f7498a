"""The `completion` command: completion scripts for bash, zsh and fish, generated from the argument parser."""

import argparse
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import shtab

from node.commands.installation import man_pages
from node.commands.options import CommandParser, not_logged
from node.exits import DONE, UnavailableError, UsageError
from node.home.data_directory import Home
from node.text.console import Console
from pipeline import durable

PATHS: Final = {
    # Paths below a shared data directory. The shells search them automatically, except for a per-user zsh.
    "bash": "bash-completion/completions/lucid-node",
    "zsh": "zsh/site-functions/_lucid-node",
    "fish": "fish/vendor_completions.d/lucid-node.fish",
}


def complete(args: argparse.Namespace, _home: Home, console: Console) -> int:
    """Print one shell's script, or install or remove all scripts and the man pages."""
    if args.remove:
        gone = [*remove(), *man_pages.remove(_shared_directory())]
        for path in gone:
            console.say(f"Removed {path}.")
        console.result({"removed": [str(path) for path in gone]})
        return DONE
    if args.install:
        parser = args.full_parser()
        paths = install(parser)
        for path in paths.values():
            console.say(f"Wrote {path}.")
        manual = man_pages.install(parser, _shared_directory())
        console.say(f"Wrote the man pages to {manual}.")
        if os.geteuid():
            console.say(f"For zsh, add this to ~/.zshrc before `compinit`: fpath+=({paths['zsh'].parent})")
        console.result({shell: str(path) for shell, path in paths.items()})
        return DONE
    if args.shell is None:
        raise UsageError(f"name a shell ({', '.join(PATHS)}), or use --install for all of them")
    text = script(args.full_parser(), args.shell)
    console.print_document(text)
    console.result({"shell": args.shell, "script": text})
    return DONE


def install(parser: argparse.ArgumentParser, share: Path | None = None) -> dict[str, Path]:
    """Install each shell's script: for all users as root, else for this user. Raise UnavailableError on failure."""
    paths = _paths(share)
    for shell, path in paths.items():
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            durable.replace(path, script(parser, shell).encode(), 0o644)
        except OSError as error:
            raise UnavailableError(f"{path} cannot be written: {error.strerror}") from error
    return paths


def remove(share: Path | None = None) -> list[Path]:
    """Remove the scripts and any directories left empty, and return the removed files. Raise UnavailableError."""
    gone = [path for path in _paths(share).values() if path.exists()]
    for path in gone:
        try:
            durable.remove(path)
        except OSError as error:
            raise UnavailableError(f"{path} cannot be removed: {error.strerror}") from error
        for folder in list(path.parents)[:2]:
            with suppress(OSError):  # the directory contains other programs' files
                folder.rmdir()
    return gone


def _shared_directory() -> Path:
    return Path.home() / ".local/share" if os.geteuid() else Path("/usr/local/share")


def _paths(share: Path | None) -> dict[str, Path]:
    share = share or _shared_directory()
    return {shell: share / path for shell, path in PATHS.items()}


def script(parser: argparse.ArgumentParser, shell: str) -> str:
    """Return a shell's script for completing commands, options, choices and file names."""
    for action in _actions(parser):
        words = action.metavar if isinstance(action.metavar, str) else ""
        if "FILE" in words or "BUNDLE" in words:
            action.complete = shtab.FILE  # type: ignore[attr-defined]
        elif words == "DIR":
            action.complete = shtab.DIRECTORY  # type: ignore[attr-defined]
    return str(shtab.complete(parser, shell=shell))


def _actions(parser: argparse.ArgumentParser) -> Iterator[argparse.Action]:
    for action in parser._actions:
        yield action
        if isinstance(action, argparse._SubParsersAction):
            for inner in action.choices.values():
                yield from _actions(inner)


def define_completion(parser: CommandParser) -> None:
    """Define `lucid-node completion`."""
    parser.describe(
        not_logged(complete),
        "Prints the completion script for one shell, or installs the scripts for bash, "
        "zsh and fish together with the man pages.",
        examples=["lucid-node completion --install", "lucid-node completion bash"],
    )
    parser.add_argument(
        "shell", choices=("bash", "zsh", "fish"), nargs="?", help="print the completion script for this shell"
    )
    parser.add_argument(
        "--install",
        action="store_true",
        help="install under ~/.local/share, or as root under /usr/local/share for all users",
    )
    parser.add_argument("--remove", action="store_true", help="remove the installed scripts and man pages")
