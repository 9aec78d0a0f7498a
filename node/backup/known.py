"""What a home knows of its copies at a place, so that no run asks there for what it has seen.

HOME/backups/copies/‹place›/‹series›-copies-‹time›        a HomeCopy as it was written
HOME/backups/copies/‹place›/objects                       all that is there since the last run ended well, and when the place was asked for it

Some servers read every object through to list it, and over Tor each thousand of them takes seconds.
"""

import json
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from blake3 import blake3

from consensus.encoding import Malformed
from consensus.ids import Millis
from consensus.records import pack, unpack
from node.backup.account import DAY_MS
from node.backup.places import BackupPlace
from node.backup.series import CopySeries, HomeCopy
from node.config import Home
from pipeline import durable

ASKED_MS: Final = 7 * DAY_MS
COPIES: Final = "*-copies-*"


class KnownCopies:
    """Those of one home at one place."""

    def __init__(self, home: Home, series: CopySeries, place: BackupPlace) -> None:
        self._series, self._place, self._folder = series, place, _folder(home, place.title)
        self._objects = self._folder / "objects"

    def objects(self, now: Millis) -> tuple[Millis, dict[str, int]]:
        """The objects at the place with their sizes, and when it was asked for all of them.

        It is asked again after a week, after a run that did not end well, and when another machine has made a copy there.
        """
        with suppress(OSError, ValueError, KeyError):
            known = json.loads(self._objects.read_bytes())
            self.ask_again()  # until this run has ended well
            asked, found = Millis(int(known["asked"])), dict[str, int](known["objects"])
            copies = self._series.folder("copies")
            if 0 <= now - asked < ASKED_MS and {one for one in found if one.startswith(copies)} == {
                *self._series.copies(self._place)
            }:
                return asked, found
        return now, self._place.names(f"{self._series.name}/")

    def keep_objects(self, asked: Millis, found: Mapping[str, int]) -> None:
        """Note what is there now, if the disk takes it."""
        with suppress(OSError):
            durable.replace(self._objects, json.dumps({"asked": asked, "objects": found}).encode())

    def ask_again(self) -> None:
        """Have the next run ask the place for what is there."""
        self._objects.unlink(missing_ok=True)

    def read(self, name: str) -> HomeCopy:
        """A copy by its name; raises Changed, Unavailable."""
        with suppress(OSError, Malformed):
            return unpack(HomeCopy, self._file(name).read_bytes())
        found = self._series.read(self._place, name)
        self.keep(name, found)
        return found

    def keep(self, name: str, copy: HomeCopy) -> None:
        """Note what a copy holds, if the disk takes it."""
        with suppress(OSError):
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            durable.replace(self._file(name), pack(copy))

    def forget_others(self, names: Collection[str]) -> None:
        """Only these are there any more."""
        kept = {self._file(name) for name in names}
        for file in self._folder.glob(COPIES):
            if file not in kept:
                with suppress(OSError):
                    file.unlink()

    def _file(self, name: str) -> Path:
        return self._folder / name.replace("/", "-")


def copies_at(home: Home, title: str) -> list[HomeCopy]:
    """What this home knows of its copies at a place, the newest first, without asking there."""
    found = []
    for file in _folder(home, title).glob(COPIES):
        with suppress(OSError, Malformed):
            found.append(unpack(HomeCopy, file.read_bytes()))
    return sorted(found, key=lambda one: one.at, reverse=True)


def _folder(home: Home, title: str) -> Path:
    return home.backups / "copies" / blake3(title.encode()).hexdigest(length=8)
