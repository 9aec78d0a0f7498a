"""Every command that a message suggests is accepted by the real parser, and the common ones work where they appear."""

import os
import pty
import re
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

from node.cli import main, parser
from node.exits import UsageError
from node.home.data_directory import Home
from tests.node.hints import COMPUTED, ROOT, hints_in, source_hints, unquoted_values

TRON_ACCOUNT: Final = "TR7NHqjeKQxGTCi8q8ZY4pL8otSzgjLj6t"
PLACEHOLDERS: Final = {
    "ID": "ab" * 6,
    "KEY": "ab" * 32,
    "MONTH": "1",
    "PERIOD": "1",
    "COMMAND": "status",
    "USDT": "0.3",
    "TRX": "5",
    "PRICE": "0.3",
    "ADDRESS": TRON_ACCOUNT,
    "TRON-ACCOUNT": TRON_ACCOUNT,
    "COUNT": "5",
    "TIME": "30d",
    "SIZE": "5GB",
    "SCOPE": "watch",
    "NODE": "ab" * 32,
}
COMPUTED_VALUES: Final = ("ab" * 32, "ab" * 20, TRON_ACCOUNT, "1")
NOT_HINTS: Final = {
    **{
        (
            f"pipeline/exhibits/{page}",
            'lucid-node verify EXHIBIT.zip$option --signer "FINGERPRINT" --require signer',
        ): "a template, in which the reader fills in the fingerprint"
        for page in ("facts.html", "facts_v2.html")
    },
    ("node/updates/systemd_units.py", "lucid-node update follow"): "says which command wrote a file",
    ("node/testbed/cli_runner.py", f"lucid-node {COMPUTED}"): "quotes a command that failed",
    ("pipeline/video/samples.py", "lucid-node extract"): "its options follow in the same sentence",
}
PLAIN_VALUES: Final = {
    # The expressions that need no quoting in a command: in any module, or in one.
    "numbers": {
        "pid",
        "grant['number']",
        "period",
        "key_stakes: share",
        "batch.month",
        "page.month",
        "terms.adoption.era",
        "_argument(amount)",
        "ownership: me",
        "os.getuid()",
        "os.getgid()",
    },
    "Lucid's own words": {
        "finding.code",
        *("version('lucid-node')", "NAME.removesuffix('.service')", "self.prog", "mode.name.lower()", "right", "verb"),
        *("boot_partition: unpack", "share_terminal: line", "keys: command", "signing: group"),
    },
    "addresses and codes without special characters": {
        *("_tron(account)", "left['router']", "one['address']", "pool['code']", "results['next']", "onion: address"),
        *(
            "removed_keys: ' '.join(map(format_address, signers))",
            "guest_text: text",
            "invite: link",
            "overview: key",
            "archive: key",
            "finality: ids",
            "governance: name",
            "network: name",
            "network: row['node'][:ID_DIGITS]",
        ),
    },
    "quoted where it is built": {"payout_kyc: command", "key_stakes: options", "treasury: sign", "signing: arguments"},
    "package names": {"install_command(packages(missing))", "install_command('tpm2-tools')", "languages: command"},
    "account names, which have no special characters": {"accounts: name", "accounts: account"},
}
PARSER: Final = parser()


def refusal(command: str) -> str:
    """Return the reason why a suggested command is rejected, or an empty string if it is accepted."""
    program, *words = shlex.split(command.partition(" >")[0])
    if program == "./lucid":
        if not re.search(rf"^  {re.escape(words[0])} ", (ROOT / "lucid").read_text(), re.MULTILINE):
            return f"./lucid has no {words[0]}"
        if words[0] != "release":
            return ""
    reason = ""
    for value in COMPUTED_VALUES:
        try:
            PARSER.parse_args([PLACEHOLDERS.get(word, word).replace(COMPUTED, value) for word in words])
        except UsageError as error:
            reason = str(error)
        except SystemExit as ended:  # --help
            return "" if ended.code == 0 else "it exits"
        else:
            return ""
    return reason


def test_every_suggested_command_parses() -> None:
    hints = {(hint.location.partition(":")[0], hint.command) for hint in source_hints()}
    assert len(hints) > 200
    refused = {hint: reason for hint in hints - NOT_HINTS.keys() if (reason := refusal(hint[1]))}
    assert not refused, "\n".join(map(str, refused.items()))


@pytest.mark.parametrize(
    "command", ["lucid-node pair offer", "lucid-node account", "lucid-node status --loud", "./lucid instal"]
)
def test_incomplete_or_unknown_command_is_detected(command: str) -> None:
    assert refusal(command)


def test_every_value_in_a_suggested_command_is_quoted() -> None:
    plain = set[str]().union(*PLAIN_VALUES.values())
    unquoted = {
        f"{path.relative_to(ROOT)}: {value}"
        for package in ("node", "pipeline")
        for path in (ROOT / package).rglob("*.py")
        for value in unquoted_values(path.read_text())
        if not plain & {value, f"{path.stem}: {value}"}
    }
    assert not unquoted, "use `shell_word` or `shlex.quote`, or add the value to PLAIN_VALUES"


@pytest.mark.parametrize(
    ("message", "unquoted"),
    [
        ("{path} is full: run `lucid-node backup --to {place}`", ["place"]),
        ("run `mount {path}` or `lucid-node label {session.hex()} {label!r}`", ["path", "label"]),
        ("it is open: run chmod 700 {home.path}", ["home.path"]),
        ("add --out {name}", ["name"]),
        ("run `lucid-node verify {shell_word(path)} {quoted}` for {name}", []),
    ],
)
def test_unquoted_value_is_detected(message: str, unquoted: list[str]) -> None:
    assert [*unquoted_values(f'def say():\n quoted = shlex.quote(x)\n name = x\n return f"{message}"')] == unquoted


@pytest.mark.component
def test_a_new_user_can_follow_the_hints_as_printed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("LUCID_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("LUCID_PASSPHRASE_FILE", str(tmp_path / "passphrase"))
    (tmp_path / "passphrase").write_text("correct horse battery staple")

    def run(command: str, code: int = 0) -> list[str]:
        ended = main(shlex.split(command)[1:])
        printed = capsys.readouterr()
        assert ended == code, f"{command}: {printed.err}"
        return hints_in(printed.out + printed.err)

    initialise, *_ = run("lucid-node status", 3)
    (export_keys,) = run(initialise)
    (drill,) = run(export_keys.replace("FILE", "'my keys'"))
    create = "network create help --mode devnet --transport loopback --bootstrap /ip4/127.0.0.1/tcp/21098"
    (for_others,) = run(f'lucid-node {create} --no-join --out "ann\'s file"')
    assert run("lucid-node status", 3)[:2] == ["lucid-node run --standalone", "lucid-node network join FILE"]
    run(f"{for_others} --home other")
    _, invite = run(f"lucid-node {create} --out second")
    Home(tmp_path / "home").write_settings({"listen": "127.0.0.1:21098"})
    run(invite)
    assert run("lucid-node status", 3) == ["lucid-node run"]
    (verify,) = run("lucid-node record --input passphrase")
    run(verify)
    run(drill)
    (tmp_path / "shared").write_text("another passphrase, for the auditor")
    *_, verify_bundle, play = run(
        "lucid-node export last '--out=-a b.tar' --playable --playable-passphrase-file shared"
    )
    run(verify_bundle)
    monkeypatch.setenv("LUCID_PASSPHRASE_FILE", str(tmp_path / "shared"))
    run(play)


@pytest.mark.component
def test_hints_on_terminal_mention_the_home_option(tmp_path: Path) -> None:
    ours, theirs = pty.openpty()
    with os.fdopen(ours, "rb", buffering=0) as terminal, os.fdopen(theirs, "wb") as stderr:
        words = [sys.executable, "-m", "node", "status", "--home", str(tmp_path / "a home")]
        subprocess.run(words, stderr=stderr, check=False)
        stderr.write(b"END")
        stderr.flush()
        printed = b""
        while not printed.endswith(b"END"):
            printed += terminal.read(4096)
    assert f"add --home '{tmp_path}/a home'" in printed.decode()
