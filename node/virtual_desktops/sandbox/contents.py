"""What each kind of sandbox gets. It starts with nothing, so whatever these tables do not name is absent.

mounts.py builds a sandbox from them, and the manual's table is generated from them.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from math import inf
from typing import Final

GUEST_HOME: Final = "/home/guest"
GUEST_TRANSFERS: Final = "/media/transfers"
"""Outside the guest's home, where it could be replaced by a link that the recorder would follow."""
NOBODY: Final = 65534
"""The user of an isolated desktop. Root's files appear as this user's too, and ssh refuses those of anyone else."""
RUNTIME: Final = "/run/user"
X_SOCKETS: Final = "/tmp/.X11-unix"  # noqa: S108 - the path that X prescribes
SERVER_FILES: Final = "/tmp/.lucid"  # noqa: S108 - in the sandbox's own /tmp
"""The display's cookie and the sound server's sockets."""
COOKIE_FILE: Final = f"{SERVER_FILES}/xauthority"

SYSTEM_FOLDERS: Final[dict[str, float]] = {
    "/usr": 3,
    **dict.fromkeys(("/bin", "/sbin", "/lib", "/lib32", "/lib64"), 2),
    **dict.fromkeys(("/etc", "/opt", "/usr/local", "/usr/etc", "/var/cache/fontconfig"), inf),
    **dict.fromkeys(("/var/lib/ca-certificates", "/var/lib/dbus", "/var/lib/xkb"), inf),
    "/var/lib/dpkg": 1,
    "/sys": 0,
}
"""The system's directories, and how many levels are searched for private files. Reading all that the package manager
has installed would delay the first picture by seconds."""

DESKTOP_VARIABLES: Final = ("DISPLAY", "XAUTHORITY", "XDG_RUNTIME_DIR", "XDG_SESSION_TYPE")
SOUND_VARIABLES: Final = {"PULSE_SERVER": "unix:{}/native", "PIPEWIRE_REMOTE": "{}/pipewire-0"}
"""Each names a socket in a directory."""


class DesktopNetwork(StrEnum):
    """What a sandbox's programs can connect to."""

    HOST = "host"
    INTERNET = "internet"
    NONE = "none"

    @property
    def description(self) -> str:
        """What is within reach, as the end of a sentence."""
        return {
            DesktopNetwork.HOST: "the network, including this machine's own services",
            DesktopNetwork.INTERNET: "the internet and the local network, but not this machine's own services",
            DesktopNetwork.NONE: "no network",
        }[self]

    def is_narrower_than(self, other: "DesktopNetwork") -> bool:
        """Return whether another network reaches something that this one does not."""
        widest_first = [*DesktopNetwork]
        return widest_first.index(self) > widest_first.index(other)


NETWORK_HELP: Final = "; ".join(f"{network}: {network.description}" for network in DesktopNetwork)


@dataclass(frozen=True, slots=True)
class SandboxContents:
    """One kind of sandbox. Each also has its own processes, IPC objects and terminals, and no kernel keyring."""

    has_owners_files: bool
    """Whether it shows all that the owner can open, or else only SYSTEM_FOLDERS and its own directories."""
    empty_folders: tuple[str, ...]
    """The directories that start empty, in memory."""
    variables: Mapping[str, str]
    """Its environment, besides the variables that lead to its own servers."""
    inherited: tuple[str, ...]
    """The owner's variables that it gets too, if they are set."""


ISOLATED: Final = SandboxContents(
    has_owners_files=False,
    empty_folders=("/tmp", "/var/tmp", "/dev/shm", RUNTIME),  # noqa: S108
    variables={"PATH": "/usr/local/bin:/usr/bin:/bin", "HOME": GUEST_HOME, "SHELL": "/bin/bash", "LANG": "C.UTF-8"},
    inherited=(),
)
WITH_OWNERS_FILES: Final = SandboxContents(
    has_owners_files=True,
    empty_folders=("/tmp", "/dev/shm", RUNTIME),  # noqa: S108
    variables={},
    inherited=(
        *("PATH", "HOME", "USER", "LOGNAME", "SHELL", "TZ", "LANG", "LANGUAGE", "LC_*"),
        *("XDG_CONFIG_HOME", "XDG_CONFIG_DIRS", "XDG_DATA_HOME", "XDG_DATA_DIRS", "XDG_CACHE_HOME", "XDG_STATE_HOME"),
    ),
)
