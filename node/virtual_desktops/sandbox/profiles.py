"""Finds the profiles of the owner's browsers and office programs. A desktop with the owner's files gets empty ones.

Such a program locks its profile, and hands new windows to the instance that holds the lock. In a sandbox it cannot see
that instance, so it would either refuse to start, or take the lock for stale and write to a profile that is in use.
"""

import glob
import os
import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from node.home.data_directory import user_cache, user_config

_BY_PROGRAM: Final = {
    "chromium": "chromium",
    "google-chrome": "google-chrome",
    "brave-browser": "BraveSoftware",
    "microsoft-edge": "microsoft-edge",
    "vivaldi": "vivaldi",
    "opera": "opera",
    "libreoffice": "libreoffice",
}
"""Each program's directory among the settings, which is created if the owner has not started it yet."""
_MOZILLA: Final = ("mozilla", "thunderbird", "librewolf")
"""These are never created, because Firefox chooses between ~/.mozilla and ~/.config/mozilla by which one exists."""
_CHROMIUM_LOCKS: Final = ("*/SingletonLock", "*/*/SingletonLock")
"""The locks of other running programs that are built on Chromium, such as Electron's."""


def profile_folders() -> Iterator[Path]:
    """Yield the directories with profiles and their caches. Some do not exist. Blocks."""
    config, cache = user_config(), user_cache()
    for program, name in _BY_PROGRAM.items():
        if shutil.which(program):
            with suppress(OSError):  # then the guest's program cannot create it either
                (config / name).mkdir(mode=0o700, parents=True, exist_ok=True)
        yield from (config / name, cache / name)
    for name in _MOZILLA:
        yield from (Path(os.path.expanduser(f"~/.{name}")), config / name, cache / name)
    for pattern in _CHROMIUM_LOCKS:
        # Unlike pathlib in Python 3.11, this finds a link whose target does not exist, which is what the lock is.
        yield from (config / os.path.dirname(lock) for lock in glob.glob(pattern, root_dir=config))
