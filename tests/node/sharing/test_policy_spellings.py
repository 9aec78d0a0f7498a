"""A policy is parsed as its author intended, or rejected: no syntax variant silently allows more."""

import json
import random
from dataclasses import replace
from pathlib import Path

import pytest

from node.cli import main, parser
from node.commands.desktop.policy import policy_from_options
from node.exits import UsageError
from node.sharing.policies.policy import UNRESTRICTED, describe_policy, file_refusal, hours_text
from node.sharing.policies.policy_file import parse_policy, parsed_entries
from pipeline.proofs.policy import Hours, Policy
from pipeline.sources.x11.redaction import RedactionRules

SECTIONS = {
    **dict.fromkeys(("may", "begin"), "rights"),
    **dict.fromkeys(("allow", "deny", "largest"), "files"),
    **dict.fromkeys(("guests", "hours", "clock", "longest"), "visits"),
    **dict.fromkeys(("cover", "zones", "applications", "others"), "screen"),
}
ANN, BOB = "ab" * 32, "cd" * 32


def read(setting: str) -> tuple[Policy, list[str]]:
    warnings = list[str]()
    return parse_policy(
        f"[{SECTIONS[setting.split(maxsplit=1)[0]]}]\n{setting}\n".encode(), "a", warnings.append
    ), warnings


def entries(setting: str) -> list[str]:
    name = setting.split(maxsplit=1)[0]
    return parsed_entries(read(setting)[0]).get(f"{SECTIONS[name]}.{name}", [])


@pytest.mark.parametrize(
    "form",
    [
        '"{}, {}"',
        '"{}; {}"',
        '"{};{};"',
        '"{}，{}"',
        '"""\n{}\n{}\n"""',
        '"{}\\r\\n{}"',
        '"{}\\t{}"',
        '["{}", "{}"]',
        '[["{}"], ["{}"]]',
        '"{}", "{}"',
        '"{}" "{}"',
        "{}; {}",
        "[{}, {}]",
        "“{}”; “{}”",
        """'["{}", "{}"]'""",
        '["{}; {}"]',
    ],
)
@pytest.mark.parametrize(
    ("name", "pair"),
    [
        ("may", ["keyboard", "mouse"]),
        ("begin", ["keyboard", "mouse"]),
        ("allow", ["*.pdf", "*.txt"]),
        ("deny", ["*.bat", "*.exe"]),
        ("guests", [ANN, BOB]),
        ("hours", ["Mon 08:00–12:00", "Tue 13:00–17:00"]),
        ("cover", ["keepassxc", "xterm"]),
        ("zones", ["10x10+0+0", "20x20+5+5"]),
        ("applications", ["firefox", "libreoffice*"]),
    ],
)
def test_every_list_accepts_every_separator(name: str, pair: list[str], form: str) -> None:
    also_as_title = ["keepassxc; xterm"] if (name, form) == ("cover", '["{}; {}"]') else []
    assert entries(f"{name} = {form.format(*pair)}") == sorted(pair + also_as_title)


@pytest.mark.parametrize(
    ("setting", "meant"),
    [
        ('deny = ".exe, .bat"', ["*.bat", "*.exe"]),
        ('deny = "*.{exe,bat}"', ["*.bat", "*.exe"]),
        ('deny = "*.exe|*.bat"', ["*.bat", "*.exe"]),
        ('deny = "*annual report*, .tar.gz, id_rsa*"', ["*.tar.gz", "*annual report*", "id_rsa*"]),
        ('cover = "KeePassXC, *my bank*, org.gnome.*"', ["*my bank*", "KeePassXC", "org.gnome.*"]),
        ('may = "mouse and keyboard"', ["keyboard", "mouse"]),
        ('may = "none"', []),
        ('guests = ""', []),
        (f'guests = "{ANN} {BOB}"', [ANN, BOB]),
        ('zones = "1x1+0+0 2x2+3+3"', ["1x1+0+0", "2x2+3+3"]),
        ('hours = "Mon-Thu 8-12, 13-24"', ["Mon Tue Wed Thu 08:00–12:00", "Mon Tue Wed Thu 13:00–24:00"]),
        ('hours = "Mon 8-12 and 13-17 Sat 9-10"', ["Mon 08:00–12:00", "Mon 13:00–17:00", "Sat 09:00–10:00"]),
        ('hours = "Mon—Tue, 8−12"', ["Mon Tue 08:00–12:00"]),
        ('hours = "Monday to Tuesday: 9 a.m. to 5:30 p.m."', ["Mon Tue 09:00–17:30"]),
        ('hours = "Mon/Wed 9-5pm"', ["Mon Wed 09:00–17:00"]),
        ('hours = "Mon 9-11pm"', ["Mon 21:00–23:00"]),
        ('hours = "Mon 9am-5"', ["Mon 09:00–17:00"]),
        ('hours = "Mon noon-midnight"', ["Mon 12:00–00:00"]),
        ('hours = "0800-1230 weekends"', ["Sat Sun 08:00–12:30"]),
        ('hours = "Fri 22-6"', ["Fri 22:00–06:00 the next day"]),
        ('hours = "8h-12h30"', ["every day 08:00–12:30"]),
        ('hours = "Sat 9-10, daily 12-13"', ["Sat 09:00–10:00", "every day 12:00–13:00"]),
    ],
)
def test_unambiguous_syntax_is_parsed_without_warning(setting: str, meant: list[str]) -> None:
    assert (entries(setting), read(setting)[1]) == (meant, [])


@pytest.mark.parametrize(
    ("setting", "reason"),
    [
        *[
            (f'deny = "{text}"', "one pattern or several")
            for text in ("*.exe *.bat", ".exe .bat", "*.exe and *.bat", "a* b*")
        ],
        ('deny = ["Smith, John*"]', "one name or several"),
        ('deny = "exe, bat"', "extension or a name"),
        ('deny = "*.doc[xm]"', "brackets"),
        ('deny = "[ab]*"', "brackets"),
        ('cover = "[Private]"', "brackets"),
        ('cover = "*[Private]*"', "brackets"),
        ('cover = "*bank* *mail*"', "one pattern or several"),
        ('cover = "xterm|keepassxc"', "one pattern or several"),
        ('cover = ".*bank.*"', "regular expression"),
        ("deny = '.*\\.exe$'", "regular expression"),
        ('deny = "private/*"', "never match"),
        ('deny = "*.exe."', "never match"),
        ('allow = "*, !*.exe"', "negation"),
        ('cover = """\nxterm # terminal\n"""', "comment"),
        ('deny = "all"', "write \\*"),
        ('deny = ["*.exe", true]', "a string or a list"),
        *[
            (f"{name} = {empty}", "all or none")
            for name in ("allow", "hours", "applications")
            for empty in ('""', "[]", '";"')
        ],
        ("guests = []", "all or none"),
        ('largest = "0"', "not a usable limit"),
        ('largest = "99999999999 TB"', "not a usable limit"),
        ('longest = "0.4s"', "less than a second"),
        ('others = "cover"', "requires `applications`"),
        ('hours = "Mon, Wed 8-12"', "no times of its own"),
        ('hours = "Mon-Fri"', "no times of its own"),
        ('hours = ["Mon-Fri 8-12", "13-17"]', "names no days"),
        ('hours = "8-12, 13-17 Mon-Fri"', "names no days"),
        ('hours = "Mon 8-12 Tue"', "unclear"),
        *[
            (f'hours = "Mon-Fri {times}"', "day or the night")
            for times in ("9-5", "9:00-5:30", "09:00-5:00", "8-12, 1-5", "12-1")
        ],
        ('hours = "Mon 8-12 CET"', "unclear|not a day"),
        ('hours = "monthly 8-12"', "not a day"),
        ('hours = "Mon 13pm-14pm"', "not a valid time range"),
    ],
)
def test_ambiguous_syntax_is_rejected_with_line_number(setting: str, reason: str) -> None:
    with pytest.raises(UsageError, match=f"line 2: .*({reason})"):
        read(setting)


@pytest.mark.parametrize(
    "setting",
    [
        'cover = "xterm keepassxc"',
        'cover = "Online Banking"',
        'cover = "mybank.com"',
        'cover = "/usr/bin/xterm"',
        "cover = #general*",
        'applications = "*"',
        'deny = "secret"',
        'deny = "*.*"',
        'deny = ".*"',
        'deny = "id_rsa passwd"',
        "largest = 20",
        'hours = "09:00-05:00"',
        'allow = "*.pdf, *"',
        'longest = "1:30"',
        'clock = "Europe/Berlin"',
        'zones = "1x1+19200+0"',
    ],
)
def test_suspicious_entry_produces_warning(setting: str) -> None:
    (warning,) = read(setting)[1]
    assert warning.startswith(f"line 2: {setting.split(maxsplit=1)[0]}: ")


@pytest.mark.parametrize("setting", ['cover = ["*Smith, John*"]', 'cover = "*Smith, John*"'])
def test_a_title_with_a_comma_is_covered(setting: str) -> None:
    assert RedactionRules(read(setting)[0].covered).hides(["Firefox"], ["Patient Smith, John (1970)"])


def test_formatted_hours_round_trip() -> None:
    rng = random.Random(32)
    for _ in range(300):
        hours = Hours(rng.randrange(1, 128), *sorted(rng.sample(range(1440), 2)))
        assert read(f'hours = "{hours_text(hours)}"')[0].hours == (hours,)


def test_signed_policy_keeps_its_meaning_and_description_quotes_entries() -> None:
    signed = replace(
        UNRESTRICTED,
        no_files=("*.com; *.bat", "*.doc[xm]"),
        covered=('a", "b', "c”, “d"),
        hours=(Hours(127, 780, 1440),),
    )
    assert [bool(file_refusal(signed, name, 1)) for name in ("a.bat", "a.docx")] == [False, True]
    assert [*describe_policy(signed)][2:] == [
        'File transfers: never "*.com; *.bat", "*.doc[xm]".',
        "Guests may connect every day 13:00–24:00 (UTC).",
        'Windows that are covered with stripes: "a\\", \\"b", "c\\u201d, \\u201cd".',
    ]


def test_check_lists_entries_and_warnings_and_share_warns_too(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "a.policy"
    file.write_text('[files]\ndeny = ".exe; secret"\n[visits]\nlongest = "2h"\n')
    check = ["--home", str(tmp_path), "policy", "check", str(file)]
    assert main(check) == 0
    printed = capsys.readouterr()
    assert [row.split()[1] for row in printed.out.splitlines() if "files.deny" in row] == ["*.exe", "secret"]
    assert 'line 2: deny: "secret" matches only' in printed.err
    assert main([*check, "--json"]) == 0
    result = json.loads(capsys.readouterr().out)
    assert (result["entries"]["files.deny"], len(result["warnings"])) == (["*.exe", "secret"], 1)
    share = ["share", "--policy", str(file)]
    policy_from_options(parser().parse_args(share))
    assert capsys.readouterr().err == printed.err
    crowd = [f"--for={number:064x}" for number in range(65)]
    for options, reason in (
        (["--visit-lasts", "0.2"], "less than a second"),
        (["--visit-lasts", "3h"], "2:00:00"),
        (crowd, "65 nodes"),
    ):
        with pytest.raises(UsageError, match=reason):
            policy_from_options(parser().parse_args(share + options))
