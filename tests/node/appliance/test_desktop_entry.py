"""Lucid's entry in the application menu, checked by the freedesktop validator and started by GLib."""

import subprocess
from pathlib import Path

import pytest

from node.appliance.desktop_entry import ENTRY, SHARE_ENTRY, install_entry, remove_entry
from tests.system.waiting import wait_blocking

pytestmark = [pytest.mark.component, pytest.mark.extended]

LAUNCH = "import sys; from gi.repository import Gio; Gio.DesktopAppInfo.new_from_filename(sys.argv[1]).launch()"


@pytest.mark.parametrize(("entry", "words"), [(ENTRY, "open"), (SHARE_ENTRY, "open --share")])
def test_entry_is_valid_passes_any_path_and_is_removed_whole(entry: str, words: str, tmp_path: Path) -> None:
    share, said = tmp_path / "share", tmp_path / "said"
    awkward = "/srv/a b/\"c\" 'd' $e `f` \\g 100%u"
    install_entry(share, ["sh", "-c", f'printf "%s|%s" "$0" "$*" > {said}.new && mv {said}.new {said}', awkward])
    checked = subprocess.run(["desktop-file-validate", share / entry], capture_output=True, text=True, check=False)
    assert (checked.returncode, checked.stdout) == (0, "")
    subprocess.run(["/usr/bin/python3", "-c", LAUNCH, share / entry], check=True)
    wait_blocking("start", said.exists)
    assert said.read_text() == f"{awkward}|{words}"
    assert len(remove_entry(share)) == 3
    assert ([*share.iterdir()], remove_entry(share)) == ([], [])
