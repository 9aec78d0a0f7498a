"""A guest's browser opens on the guest's desktop while the owner's is running."""

import pytest

from node.virtual_desktops.sandbox.profiles import profile_folders
from tests.node.virtual_desktops.profiles import check_beside_the_owner

CHROMIUM = "chromium --no-first-run --disable-gpu {}.html", "SingletonLock"
FIREFOX = "firefox-esr {}.html", "lock"


@pytest.mark.system
@pytest.mark.usefixtures("walls")
@pytest.mark.parametrize(
    ("command", "lock", "is_isolated"),
    [
        (*CHROMIUM, False),
        pytest.param(*CHROMIUM, True, marks=pytest.mark.long),
        pytest.param(*FIREFOX, False, marks=pytest.mark.long),
        pytest.param(*FIREFOX, True, marks=pytest.mark.long),
    ],
)
def test_browser_opens_on_the_guests_desktop_and_leaves_the_owners_profile(command, lock, is_isolated):
    check_beside_the_owner(command, lock, is_isolated)


def test_running_program_that_is_not_listed_is_found_by_its_lock(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    for name in ("Editor", "git"):
        (tmp_path / name).mkdir()
    (tmp_path / "Editor/SingletonLock").symlink_to("host-1234")
    assert {tmp_path / "Editor", tmp_path / "git"} & set(profile_folders()) == {tmp_path / "Editor"}
