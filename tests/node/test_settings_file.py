"""Editing config.toml: the layout survives, and a doubtful or outdated edit is refused."""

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
        ("record = { fps = 3 }\n", {"fps": 4}, "edit it by hand"),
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
    home.write_settings({"fps": 2000})
    assert follower.current().fps == 20
