"""The Debian roots that hold the real desktops. Each is built on first use."""

import fcntl
import os
import shutil
import subprocess
import sys
from pathlib import Path

VARIABLE = "LUCID_TEST_DESKTOP_ROOT"
FOLDER = Path(__file__).parents[3] / ".run" / "desktops"
DEBIAN_12, DEBIAN_13 = "bookworm", "trixie"
_COMMON = (
    *("dbus", "pipewire", "wireplumber", "xdg-desktop-portal", "libgl1-mesa-dri", "libegl-mesa0", "libcap2-bin"),
    *("kwin-wayland", "kwin-common", "xdg-desktop-portal-kde", "wl-clipboard"),
    *("python3-gi", "gir1.2-gtk-4.0", "fonts-dejavu-core"),
)
PACKAGES = {
    DEBIAN_12: (*_COMMON, "qtwayland5", "libkf5screen-bin"),
    DEBIAN_13: (*_COMMON, "qt6-wayland", "gnome-shell", "xdg-desktop-portal-gnome", "labwc", "xwayland", "foot"),
}


class NoRootError(Exception):
    """The root is missing and cannot be built."""


def find_root(suite: str = DEBIAN_13) -> Path:
    """Return this checkout's root, which is built if it is missing. The environment can name another for Debian 13."""
    if os.geteuid() != 0:  # in a user namespace, the portal could not identify callers from outside
        raise NoRootError("the real desktops need root privileges: run the command as root")
    if not shutil.which("bwrap"):
        raise NoRootError("bwrap is not installed: run ./lucid setup test apt=mmdebstrap")
    if suite == DEBIAN_13 and (named := os.environ.get(VARIABLE)):
        if not Path(named, "usr/bin/gnome-shell").exists():
            raise NoRootError(f"{VARIABLE}={named} has no GNOME Shell: unset it, and a root will be built")
        return Path(named).resolve()
    FOLDER.mkdir(parents=True, exist_ok=True)
    root = FOLDER / suite
    with root.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not root.exists():
            _build(root)
    return root.resolve()


def _build(root: Path) -> None:
    """Build under another name, so that an interrupted build does not count as a root."""
    if not shutil.which("mmdebstrap"):
        raise NoRootError("mmdebstrap is not installed: run ./lucid setup test apt=mmdebstrap")
    partial, log = root.with_suffix(".partial"), root.with_suffix(".log")
    shutil.rmtree(partial, ignore_errors=True)
    print(f"building a Debian root in {root} (about 1 GB, a few minutes); progress is in {log}", file=sys.stderr)
    command = [
        *("setpriv", "--pdeathsig", "TERM", "unshare", "--mount"),  # no mount outlives the build
        *("mmdebstrap", "--variant=apt", "--mode=root", "--dpkgopt=force-unsafe-io"),
        *(f"--dpkgopt=path-exclude=/usr/share/{name}/*" for name in ("doc", "man", "locale", "help")),
        f"--include={','.join(PACKAGES[root.name])}",
        # KWin asks for a capability that containers lack, and would not start in one.
        '--customize-hook=chroot "$1" sh -c "setcap -r /usr/bin/kwin_wayland || true"',
        *(root.name, str(partial)),
    ]
    with log.open("wb") as output:
        if subprocess.run(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, check=False).returncode:
            raise NoRootError(f"mmdebstrap failed: see {log}")
    partial.rename(root)
