"""Options of `record`, `share` and `connect` are applied or rejected, never ignored."""

from pathlib import Path

import pytest

from node.cli import main, parser
from node.exits import UsageError
from tests.node.command_line import Typed
from tests.node.sharing.linked import LINK


@pytest.mark.component
def test_screen_options_are_refused_for_a_file(home: Path, typed: Typed, passphrase: Path) -> None:
    record = ("record", "--input", str(passphrase))
    for option in ("--monitor=1", "--window=a", "--fps=15", "--encoder=auto", "--audit", "--sound=mic"):
        code, result, _ = typed(*record, option)
        assert (code, result["error"].endswith(f"remove {option.partition('=')[0]}")) == (2, True)
    assert typed(*record, "--no-audit", "--sound", "off")[0] == 0


@pytest.mark.parametrize(
    "words",
    [
        *[["record", option, ""] for option in ("--window", "--monitor", "--display", "--encoder")],
        *[["share", option, " "] for option in ("--monitor", "--display")],
        *[["record", option, "a", option, "b"] for option in ("--window", "--monitor", "--input")],
        ["share", "--policy", "a", "--policy", "b"],
        *[["connect", "--name", name] for name in ("", "x" * 41, "Ann\nBob", "\x1b[2J")],
    ],
)
def test_empty_repeated_or_invalid_value_is_rejected(words: list[str]) -> None:
    with pytest.raises(UsageError, match=words[1]):
        parser().parse_args(words)


def test_a_guest_has_no_name_unless_one_is_given() -> None:
    assert parser().parse_args(["connect"]).name is None
    assert parser().parse_args(["connect", "--name", "é" * 40]).name == "é" * 40


def test_connect_reports_a_mistake_in_prepared_settings_before_it_creates_keys(tmp_path, capsys):
    (home := tmp_path / "home").mkdir(mode=0o700)
    (home / "config.toml").write_text("[tor]\nseveral_circuits = flase\n")
    (passphrase := tmp_path / "passphrase").write_text("a long passphrase")
    assert main(["--home", str(home), "connect", LINK.text(), "--passphrase-file", str(passphrase)]) == 2
    assert ("several_circuits" in capsys.readouterr().err, (home / "vault").exists()) == (True, False)
