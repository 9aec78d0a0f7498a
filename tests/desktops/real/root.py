"""The Debian 13 root that holds the real desktops. It is built on first use."""

import fcntl
import os
import shutil
import subprocess
import sys
from pathlib import Path

VARIABLE = "LUCID_TEST_DESKTOP_ROOT"
FOLDER = Path(__file__).parents[3] / ".run" / "desktops"
PACKAGES = (
    *("dbus", "pipewire", "wireplumber", "xdg-desktop-portal", "libgl1-mesa-dri", "libegl-mesa0", "libcap2-bin"),
    *("gnome-shell", "xdg-desktop-portal-gnome"),
    *("labwc", "xwayland", "wl-clipboard"),
    *("kwin-wayland", "kwin-common", "xdg-desktop-portal-kde", "qt6-wayland"),
    *("python3-gi", "gir1.2-gtk-4.0", "foot", "fonts-dejavu-core"),
)


class NoRootError(Exception):
    """The root is missing and cannot be built."""


def find_root() -> Path:
    """Return the root that the environment names, or else this checkout's, which is built if it is missing."""
    if os.geteuid() != 0:  # in a user namespace, the portal could not identify callers from outside
        raise NoRootError("the real desktops need root privileges: run the command as root")
    if not shutil.which("bwrap"):
        raise NoRootError("bwrap is not installed: run ./lucid setup test apt=mmdebstrap")
    if named := os.environ.get(VARIABLE):
        if not Path(named, "usr/bin/gnome-shell").exists():
            raise NoRootError(f"{VARIABLE}={named} has no GNOME Shell: unset it, and a root will be built")
        return Path(named).resolve()
    FOLDER.mkdir(parents=True, exist_ok=True)
    root = FOLDER / "trixie"
    with (FOLDER / "lock").open("w") as lock:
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
    print(f"building a Debian 13 root in {root} (1.1 GB, a few minutes); progress is in {log}", file=sys.stderr)
    command = [
        *("setpriv", "--pdeathsig", "TERM", "unshare", "--mount"),  # no mount outlives the build
        *("mmdebstrap", "--variant=apt", "--mode=root", "--dpkgopt=force-unsafe-io"),
        *(f"--dpkgopt=path-exclude=/usr/share/{name}/*" for name in ("doc", "man", "locale", "help")),
        f"--include={','.join(PACKAGES)}",
        # KWin asks for a capability that containers lack, and would not start in one.
        '--customize-hook=chroot "$1" sh -c "setcap -r /usr/bin/kwin_wayland || true"',
        *("trixie", str(partial)),
    ]
    with log.open("wb") as output:
        if subprocess.run(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, check=False).returncode:
            raise NoRootError(f"mmdebstrap failed: see {log}")
    partial.rename(root)
