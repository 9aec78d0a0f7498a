"""The desktop tests on Debian 13, as an ordinary user: with its Python, PipeWire, xrdp 0.10 and FreeRDP 3."""

import subprocess

import pytest

from tests.desktops.real.root import as_ordinary_user

pytestmark = [pytest.mark.system, pytest.mark.long]

FILES = (
    "tests/desktops/workstation/keyrings.py",
    "tests/desktops/workstation/notification_servers.py",
    "tests/desktops/workstation/office.py",
    "tests/node/virtual_desktops/test_enclosure.py",
    "tests/node/virtual_desktops/test_inventory.py",
    "tests/node/virtual_desktops/test_virtual_desktop.py",
    "tests/node/wallet/test_keyring.py",
    "tests/pipeline/test_sound.py",
    "tests/system/test_chosen_sources.py",
    "tests/system/test_desktop_alerts.py",
    "tests/system/test_gateway_recipe.py",
    "tests/system/test_indicator_notifications.py",
    "tests/system/test_lips.py",
    "tests/system/test_rdp.py",
    "tests/system/test_rdp_keyboard.py",
    "tests/system/test_wayland.py",
    "tests/system/test_wayland_hands.py",
)


@pytest.mark.timeout(3600)  # the first one builds the root
@pytest.mark.parametrize("file", FILES)
def test_passes_for_an_ordinary_user(file):
    command = as_ordinary_user("python", "-m", "pytest", "-q", "-rs", "--tb=short", "-m", "long or not long", file)
    done = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True, check=False)
    print(done.stdout)
    assert (done.returncode, "SKIPPED" in done.stdout) == (0, False)
