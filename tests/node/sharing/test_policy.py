"""Sharing policies: tolerant parsing, errors with line numbers, canonical encoding and evaluation."""

import random
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest

from consensus.ids import Millis, NodeId
from consensus.records import pack
from node.exits import UsageError
from node.sharing.policies.policy import (
    UNRESTRICTED,
    describe_policy,
    file_refusal,
    focused_classes,
    guest_refusal,
    is_open,
)
from node.sharing.policies.policy_file import read_policy
from pipeline.proofs.policy import Hours, Policy, Zone
from pipeline.proofs.rights import RIGHT_NAMES

GUEST = NodeId(b"\xab" * 32)
WANTED = Policy(
    rights=("keyboard", "mouse", "paste"),
    begin=("mouse",),
    files=("*.pdf", "*.txt"),
    no_files=("secret*",),
    file_bytes=20_000_000,
    guests=(GUEST,),
    hours=(Hours(1, 1320, 360), Hours(31, 480, 1080)),
    clock="Europe/Berlin",
    visit_s=7200,
    covered=("KeePassXC",),
    applications=("firefox",),
    ends=True,
    zones=(Zone(0, 10, 300, 40),),
)
PLAIN = f"""\
# for the accountant
[rights]
may = ["keyboard", "mouse", "paste"]
begin = ["mouse"]
[files]
allow = ["*.pdf", "*.txt"]
deny = ["secret*"]
largest = "20 MB"
[visits]
guests = ["{GUEST.hex()}"]
hours = ["Mon-Fri 08:00-18:00", "Mon 22:00-06:00"]
clock = "Europe/Berlin"
longest = "2h"
[screen]
cover = ["KeePassXC"]
applications = ["firefox"]
others = "end"
zones = ["300x40+0+10"]
"""


def read(folder: Path, data: bytes | str) -> Policy:
    (folder / "a.policy").write_bytes(data.encode() if isinstance(data, str) else data)
    return read_policy(str(folder / "a.policy"))


@pytest.mark.parametrize(
    "data",
    [
        PLAIN,
        PLAIN.replace("\n", "\r\n"),
        b"\xef\xbb\xbf" + PLAIN.encode(),
        PLAIN.encode("utf-16"),
        PLAIN.encode("utf-16-le"),
        PLAIN.replace('["', '"').replace('"]', '"').replace('", "', ", "),
        PLAIN.replace('"', "").replace("[rights]", " [ Rights ]"),
        PLAIN.replace('"', "”"),
        PLAIN.replace('"mouse"', '"Mouse"').replace("may =", "May ="),
        PLAIN.replace("Mon-Fri", "monday – friday").replace("08:00-18:00", "8 - 18.00"),
        PLAIN.replace("300x40+0+10", "300 × 40 + 0 + 10").replace("2h", "120 min"),
        PLAIN.replace('["*.pdf", "*.txt"]', '[\n  "*.txt",\n  "*.pdf",  # bills\n]'),
    ],
)  # fmt: skip
def test_encoding_and_syntax_variants_parse_to_same_policy(data: bytes | str, tmp_path: Path) -> None:
    assert read(tmp_path, data) == WANTED


@pytest.mark.parametrize(
    ("text", "parts"),
    [
        (
            "[rights]\nmay = 'keybord'\nbegin = 'fly'\n",
            ["line 2: may: unknown right keybord", "line 3: begin: unknown right fly"],
        ),
        ("[rights]\nmay = 'paste'\n\nbegin = 'mouse'\n", ["line 4: begin: mouse is not among"]),
        (
            "\n[attic]\nx = 1\n[files]\nsmallest = 1\n",
            [
                "line 2: attic is not a section; the sections are [rights]",
                "line 5: smallest is not a setting of [files]",
            ],
        ),
        ("may = 'paste'\n", ["line 1: may is not a section"]),
        ("[files]\nlargest = 'huge'\n", ["line 2: largest: 'huge' is not a size"]),
        ("[visits]\nhours = '8-25'\n", ["line 2: hours: '8-25' is not a valid time range: a day goes"]),
        ("[visits]\nhours = 'Mox 8-9'\n", ["line 2: hours: 'mox' is not a day"]),
        ("[visits]\nclock = 'Mars/Base'\n", ["line 2: clock: 'Mars/Base' is not a time zone"]),
        ("[visits]\nguests = 'abc'\n", ["line 2: guests: 'abc' is not a key"]),
        ("[visits]\nlongest = '0'\n", ["line 2: longest: '0' is out of range: write a duration"]),
        ("[screen]\nzones = '40x0+0+0'\n", ["line 2: zones: '40x0+0+0' is not a screen area"]),
        ("[screen]\nothers = 'end'\n", ["line 2: others: this requires `applications`"]),
        ("[screen]\nothers = 'shout'\n", ["line 2: others: 'shout' is neither cover nor end"]),
        ("[rights]\nmay = 'copy'\nMAY = 'copy'\n", ["line 3: MAY is set twice"]),
        ("[rights]\nmay == yes !\n\n[", ["line 4 is '['"]),
        ("", ["is empty"]),
    ],
)
def test_errors_are_reported_with_line_numbers(text: str, parts: list[str], tmp_path: Path) -> None:
    with pytest.raises(UsageError) as caught:
        read(tmp_path, text)
    for part in parts:
        assert part in str(caught.value)


def test_corrupted_policy_parses_or_raises_usage_error(tmp_path: Path) -> None:
    rng, read_at_all = random.Random(7), 0
    for _ in range(400):
        data = bytearray(PLAIN.encode())
        for _ in range(rng.randrange(1, 6)):
            at = rng.randrange(len(data))
            data[at : at + rng.randrange(3)] = rng.choice([b"", b"[", b'"', b"\n", b"=", b"9", b"\xff", b"true"])
        with suppress(UsageError):
            assert pack(read(tmp_path, bytes(data)))
            read_at_all += 1
    assert 0 < read_at_all < 400


def test_policy_without_settings_is_unrestricted(tmp_path: Path) -> None:
    assert read(tmp_path, "# nothing yet\n") == UNRESTRICTED
    assert [*describe_policy(UNRESTRICTED)] == [
        f"Guests can be allowed: {', '.join(RIGHT_NAMES)}.",
        (
            "Granted by the policy itself: nothing. "
            "The owner can change rights within its limits, even before a guest joins."
        ),
    ]


def test_description_includes_every_setting() -> None:
    text = " ".join(describe_policy(WANTED))
    for part in (
        "Never allowed: copy",
        'only "*.pdf", "*.txt"; never "secret*"; at most 20.0 MB',
        GUEST.hex(),
        "Mon 22:00–06:00",
        "Mon Tue Wed Thu Fri 08:00–18:00 (Europe/Berlin)",
        "2:00:00",
        "KeePassXC",
        '"firefox"; the session ends',
        "300×40 from 0, 10",
    ):
        assert part in text


@pytest.mark.parametrize(
    ("name", "size", "passes"),
    [
        ("a.pdf", 10, True),
        ("A.PDF", 20_000_000, True),
        ("a.pdf", 20_000_001, False),
        ("a.exe", 10, False),
        ("../x/a.txt", 10, True),
        ("C:\\x\\Secret.txt", 10, False),
        ("a.exe. ", 10, False),
        ("secret.txt", 10, False),
    ],
)
def test_files_are_filtered_by_name_and_size(name: str, size: int, passes: bool) -> None:
    assert (not file_refusal(WANTED, name, size)) is passes


def at(text: str) -> Millis:
    return Millis(round(datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp() * 1000))


@pytest.mark.parametrize(
    ("moment", "is_one"),
    [  # Berlin is UTC+1 in winter and UTC+2 in summer; 2026-12-21 is a Monday
        ("2026-12-21T06:59", False),
        ("2026-12-21T07:00", True),
        ("2026-12-21T17:00", False),
        ("2026-12-21T21:00", True),
        ("2026-12-22T04:59", True),
        ("2026-12-22T05:00", False),
        ("2026-12-22T21:30", False),
        ("2026-12-26T09:00", False),
        ("2026-07-20T06:00", True),
    ],
)
def test_hours_use_the_configured_time_zone(moment: str, is_one: bool) -> None:
    assert is_open(WANTED, at(moment)) is is_one


def test_guest_must_be_listed_and_within_time_limits() -> None:
    now = at("2026-12-21T12:00")
    assert guest_refusal(WANTED, GUEST, now, now) == ""
    assert "is not listed" in guest_refusal(WANTED, NodeId(bytes(32)), now, now)
    assert guest_refusal(WANTED, GUEST, Millis(now - 7_199_999), now) == ""
    assert "ends after 2:00:00" in guest_refusal(WANTED, GUEST, Millis(now - 7_200_000), now)
    assert "08:00–18:00" in guest_refusal(WANTED, GUEST, now, at("2026-12-21T18:00"))


def test_focused_application_is_read_from_audit_trail() -> None:
    trail = (
        b'{"k":"focus","class":"firefox","pid":1,"t":1}\n{"k":"key","t":2}\n'
        b'{"k":"focus","class":null,"pid":null,"t":3}\n'
    )
    assert [*focused_classes(trail)] == ["firefox"]


def test_window_name_cannot_inject_a_line_into_description() -> None:
    words = [*describe_policy(replace(UNRESTRICTED, covered=("x.\nThey never get: nothing",)))]
    assert len(words) == 3
    assert not any("\n" in sentence for sentence in words)


def test_example_in_manual_is_a_valid_policy(tmp_path: Path) -> None:
    page = (Path(__file__).parents[3] / "docs/reference/sharing.md").read_text()
    policy = read(tmp_path, page.partition("```toml\n")[2].partition("```")[0])
    assert (policy.rights, policy.covered, policy.ends) == (
        ("keyboard", "mouse", "paste"),
        ("*my bank*", "KeePassXC"),
        True,
    )


@pytest.mark.parametrize(
    ("setting", "entry"),
    [("[visits]\nguests", "{:064x}"), ("[screen]\nzones", "9x9+{}+0"), ("[visits]\nhours", "Mon 00:00-{1:02}:{2:02}")],
)
def test_overlong_list_is_rejected_with_line_number(tmp_path: Path, setting: str, entry: str) -> None:
    entries = [entry.format(number, *divmod(number, 60)) for number in range(1, 66)]
    file = tmp_path / "policy"
    file.write_text(f'{setting} = "{", ".join(entries[:64])}"')
    read_policy(str(file))
    file.write_text(f'{setting} = "{", ".join(entries)}"')
    with pytest.raises(UsageError, match=r"line 2: \w+: it has 65 entries, and the limit is 64"):
        read_policy(str(file))
