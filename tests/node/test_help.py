"""The help, its examples, the aliases of renamed commands, and the man pages."""

import gzip
import re
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

from node.cli import main, parser
from node.commands.installation import completion, man_pages
from node.commands.options import CommandParser
from node.updates import debian

PROGRAM: Final = parser()
COMMANDS: Final = list(PROGRAM.walk())


@pytest.mark.parametrize("command", COMMANDS, ids=lambda command: command.prog)
def test_every_command_has_help_and_examples_that_run_it(command: CommandParser) -> None:
    text = command.format_help()
    assert command.examples()
    for example in command.examples():
        assert f"{example} ".startswith(f"{command.prog} ")
        assert f"\n  {example}\n" in text
        handler = PROGRAM.parse_args(shlex.split(example)[1:]).handler
        assert command.get_default("handler") in {None, handler}
    assert " ".join(command.usage_lines(60).split()) == command.synopsis()
    for action in command._actions:
        assert all(option in text for option in action.option_strings)
        if action.dest != "==SUPPRESS==":
            assert action.help
            if action.default not in (None, False, True, "", [], "==SUPPRESS=="):
                assert "(default: " in action.help


def test_the_help_groups_commands_and_starts_with_the_main_ones() -> None:
    brief = PROGRAM.format_help()
    assert len(re.findall(r"^    ([a-z-]+)  ", brief, re.MULTILINE)) == 15
    assert {command.name for command in PROGRAM.commands} <= {*re.findall(r"[a-z-]+", brief)}
    text = PROGRAM.format_help(is_complete=True)
    listed = re.findall(r"^    ([a-z-]+)  ", text, re.MULTILINE)
    assert listed[:5] == ["open", "init", "record", "share", "connect"]
    assert listed == [command.name for command in PROGRAM.commands]
    assert (
        text.index("getting started:") < text.index("    init") < text.index("running a node:") < text.index("    run ")
    )
    assert "play" not in listed


@pytest.mark.parametrize(
    ("new", "old"),
    [
        (
            "payout setup --usdt A --signer B C D --compliance E --max-payment 5 --max-daily 9 --first-period 2",
            "payout found --usdt A --signer B C D --compliance E --most-payment 5 --most-day 9 --first-month 2",
        ),
        ("payout distribute a.batch", "payout pass a.batch"),
        ("payout set-address T", "payout elsewhere T"),
        ("payout prepare 1 --trx-price 1 --address-file a", "payout prepare 1 --trx-price 1 --elsewhere a"),
        ("payout pause --resume", "payout pause --end"),
        ("release init a --keys b", "release begin a --keys b"),
        ("update follow a --root b --health-period 5m", "update follow a --root b --well 5m"),
        ("update run --health-period 5m", "update run --well 5m"),
        ("grants --revoke 1", "again --end 1"),
        ("connect --grant", "connect --again"),
        ("connect --grant 2", "connect --again 2"),
        ("backup check --from a", "backup drill --to a"),
        ("backup list --from a --node ab", "backup --to a list --of ab"),
        ("backup restore new --from a --node ab", "backup restore new --to a --of ab"),
        ("extract last --out a", "play last --out a"),
        ("keys check --from a", "keys drill --from a"),
        ("keys client-auth", "keys reader"),
    ],
)
def test_alias_parses_to_same_handler_and_arguments(new: str, old: str) -> None:
    assert PROGRAM.parse_args(new.split()) == PROGRAM.parse_args(old.split())


def test_only_commands_that_change_the_system_keep_running_as_root() -> None:
    examples = {command.name: shlex.split(command.examples()[0])[1:] for command in PROGRAM.commands}
    keeping = {name for name, words in examples.items() if PROGRAM.parse_args(words).keeps_root}
    assert keeping == {"service", "update", "install-tor"}


@pytest.mark.component
@pytest.mark.parametrize(
    ("words", "modules"),
    [("--help", []), ("sessions --help", ["date_options", "library", "library.session_filters", "library.sessions"])],
)
def test_only_the_invoked_command_module_is_imported(words: str, modules: list[str]) -> None:
    probe = (
        "import atexit, sys; from node.cli import main; "
        "atexit.register(lambda: print(*sorted(m for m in sys.modules if m.startswith('node.commands.')))); main()"
    )
    done = subprocess.run([sys.executable, "-c", probe, *words.split()], capture_output=True, text=True, check=True)
    assert done.stdout.splitlines()[-1].split() == sorted(
        f"node.commands.{name}" for name in ("invocation", "logged", "options", *modules)
    )


def test_the_man_pages_are_well_formed_and_name_every_option() -> None:
    pages = man_pages.render(PROGRAM)
    assert len(pages) == 1 + len(PROGRAM.commands)
    for text in pages.values():
        assert text.isascii()
        assert text.startswith(".TH LUCID")
        headings = re.findall(r"^\.SH (.*)", text, re.MULTILINE)
        assert headings[:3] == ["NAME", "SYNOPSIS", "DESCRIPTION"]
        assert headings[-3:] == ["EXAMPLES", "EXIT STATUS", "SEE ALSO"]
        assert set(re.findall(r"^[.'](\S*)", text, re.MULTILINE)) <= {
            "TH",
            "SH",
            "SS",
            "PP",
            "TP",
            "nf",
            "fi",
            "nh",
            "ad",
        }
    for command in COMMANDS:
        text = pages["-".join(command.prog.split()[:2]) + ".1"].replace(r"\-", "-")
        assert [option for action in command._actions for option in action.option_strings if option not in text] == []


@pytest.mark.component
def test_groff_renders_the_man_pages_without_warnings() -> None:
    for name, text in man_pages.render(PROGRAM).items():
        command = ["groff", "-man", "-Tutf8", "-ww", "-P-cbou"]
        done = subprocess.run(command, input=text, capture_output=True, encoding="utf-8", check=True)
        assert done.stderr == "", name
        assert "show this help and exit" in done.stdout


@pytest.mark.component
def test_man_pages_are_installed_and_removed_with_the_completions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(completion, "_shared_directory", lambda: tmp_path)
    assert main(["completion", "--install"]) == 0
    assert {file.name: file.read_text() for file in (tmp_path / "man/man1").iterdir()} == man_pages.render(PROGRAM)
    other = tmp_path / "man/man1/lucid-netsim.1"
    other.touch()
    assert main(["completion", "--remove"]) == 0
    assert [file for file in tmp_path.rglob("*") if file.is_file()] == [other]


@pytest.mark.component
@pytest.mark.extended
def test_the_debian_package_contains_the_man_pages(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(debian, "make_environment", lambda *_: None)
    pages = man_pages.render(PROGRAM)
    package = debian.package("1.0", "3.11", "x86_64", [], tmp_path, man_pages=pages)
    subprocess.run(["dpkg-deb", "-x", package, tmp_path / "root"], check=True)
    installed = (tmp_path / "root/usr/share/man/man1").iterdir()
    assert {file.stem: gzip.decompress(file.read_bytes()).decode() for file in installed} == pages
