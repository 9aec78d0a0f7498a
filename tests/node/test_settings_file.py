"""Editing config.toml: the layout survives, and a doubtful or outdated edit is refused."""

import random
from dataclasses import replace
from pathlib import Path

import pytest

from node.exits import UnavailableError, UsageError
from node.home.data_directory import Home
from node.home.settings import Config
from node.home.settings_file import SettingsEdit, SettingsFollower, settings_version

WRITTEN = """\
# my node
[record]
# fps = 15
  fps = 10  # slow disk
timestamp_authorities = [
  "http://a.example",  # the [first]
  "http://b.example",
]

[tor]  # blocked here
bridges = '''
[2001:db8::1]:443
192.0.2.1:443
'''
rotate_days = 3

[store]
retention = '90 days' # the auditor's wish
"""
EDITED = """\
# my node
[record]
# fps = 15
  fps = 20  # slow disk
timestamp_authorities = "http://c.example"

[tor]  # blocked here
bridges = "192.0.2.2:1\\n192.0.2.3:1"
rotate_days = 4

[store]
retention = "" # the auditor's wish

[backup]
to = "/media/\\"Süd\\" 💾"
"""


def prepare(home: Home, **changes: object) -> SettingsEdit:
    return SettingsEdit.prepare(home, changes, settings_version(home))


def test_edit_keeps_comments_layout_and_mode(tmp_path: Path) -> None:
    home = Home(tmp_path)
    home.settings.write_text(WRITTEN)
    home.settings.chmod(0o600)
    prepare(
        home,
        fps=20,
        timestamp_authorities="http://c.example",
        tor_bridges="192.0.2.2:1\n192.0.2.3:1",
        tor_rotate_days=4,
        retention="",
        backup_to='/media/"Süd" 💾',
    ).save()
    assert home.settings.read_text() == EDITED
    assert home.settings.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize(
    ("text", "changes", "error"),
    [
        ("", {"tor_mode": "system"}, "needs tor.control"),
        ("", {"web_reader": "A" * 52}, "set web.listen"),
    ],
)
def test_invalid_result_is_refused(tmp_path: Path, text: str, changes: dict[str, object], error: str) -> None:
    Home(tmp_path).settings.write_text(text)
    with pytest.raises(UsageError, match=error):
        prepare(Home(tmp_path), **changes)


def test_changed_or_read_only_file_is_left_alone(tmp_path: Path) -> None:
    home = Home(tmp_path)
    edit = prepare(home, fps=20)
    home.settings.write_text(WRITTEN)
    with pytest.raises(UsageError, match="changed meanwhile"):
        edit.save()
    home.settings.chmod(0o444)
    with pytest.raises(UnavailableError, match="read-only"):
        prepare(home, fps=20)
    assert home.settings.read_text() == WRITTEN


def test_follower_keeps_the_last_valid_settings(tmp_path: Path) -> None:
    home = Home(tmp_path)
    follower = SettingsFollower(home, Config())
    home.write_settings({"fps": 20})
    assert follower.current().fps == 20
    home.settings.write_text("record.fps = 2000")
    assert follower.current().fps == 20


def spelled(section, values, chance):
    """Return one spelling of a section, and whether it has a header."""
    name = chance.choice([section, f'"{section}"', f"'{section}'"])
    pairs = [
        f"{chance.choice([key, repr(key)])}{chance.choice(['=', '  =  '])}{value}" for key, value in values.items()
    ]
    return chance.choice(
        [
            (False, "\n".join(f"{name} . {pair}" for pair in pairs)),
            (False, f"{name} = {{ {', '.join(pairs)} }}"),
            (True, "\n".join([f"[ {name} ]", '# timestamps = "on"', *pairs])),
        ]
    )


def test_every_spelling_of_toml_is_edited(tmp_path: Path) -> None:
    home, chance = Home(tmp_path), random.Random(1)
    sections = {"record": {"fps": "0x5", "titles": "true"}, "store": {"quota_gb": "1_0"}, "tor": {"rotate_days": "3"}}
    values = {"timestamps": "off", "fps": 9, "replicas_gb": 2, "backup_to": "/a\\b #'", "search_index": False}
    for _ in range(300):
        parts = sorted(
            spelled(name, sections[name], chance) for name in chance.sample([*sections], chance.randint(1, 3))
        )
        text = "\n".join(f"{part} # kept" for _, part in parts) + chance.choice(["", "\n"])
        home.settings.write_bytes(text.replace("\n", chance.choice(["\n", "\r\n"])).encode())
        changes = dict(chance.sample([*values.items()], chance.randint(1, 3)))
        wanted = replace(home.config(), **changes)
        home.write_settings(changes)
        assert (home.config(), home.settings.read_text().count("# kept")) == (wanted, len(parts)), text


def test_file_that_is_not_quite_toml_is_edited_with_its_comments(tmp_path: Path) -> None:
    home = Home(tmp_path)
    home.settings.write_text(
        "; mine\n[Record]\nfps: 5 # slow\n[backup]\nto = “/a#b”\n[record]\ntitles = true", "utf-16"
    )
    home.write_settings({"timestamps": "off"})
    assert home.config() == Config(fps=5, backup_to="/a#b", titles=True, timestamps="off")
    assert {"mine", "slow"} <= {*home.settings.read_text().split()}


@pytest.mark.parametrize("text", ["record = 5", "[record]\nfps = 500", "what?", "a = " + "[" * 2000])
def test_invalid_file_is_left_as_it_is(tmp_path: Path, text: str) -> None:
    (home := Home(tmp_path)).settings.write_text(text)
    with pytest.raises(UsageError):
        home.write_settings({"timestamps": "off"})
    assert home.settings.read_text() == text
