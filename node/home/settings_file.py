"""Following and editing config.toml while a node runs."""

import hashlib
import os
import stat
import threading
from argparse import ArgumentTypeError
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Final

from node.exits import CommandError, ErrorId, UnavailableError, UsageError, reason
from node.files.state_file import OnDamage
from node.home.data_directory import Home
from node.home.loss_check import LossCheck
from node.home.settings import SETTINGS, Config, check_onion_services
from node.home.settings_text import edit_settings, save_settings, template
from node.text import value_parsers
from node.text.console import shell_word

_WRITING: Final = threading.Lock()


def settings_stamp(home: Home) -> tuple[int, ...]:
    """Return a value that changes whenever config.toml does, without reading the file."""
    try:
        about = home.settings.stat()
    except OSError:
        return ()
    return about.st_ino, about.st_size, about.st_mtime_ns


class SettingsFollower:
    """The most recent valid content of config.toml, for tasks whose settings need no restart."""

    def __init__(self, home: Home, config: Config) -> None:
        self._home = home
        self._config = config
        self._stamp: tuple[int, ...] | None = None

    def current(self) -> Config:
        """Return the settings, reading the file only if it has changed."""
        if (stamp := settings_stamp(self._home)) != self._stamp:
            with suppress(CommandError):  # `doctor` and the web UI report an invalid file
                self._config = self._home.config()
            self._stamp = stamp
        return self._config


def settings_version(home: Home) -> str:
    """Return a digest of config.toml, with which a form detects that the file changed while it was open."""
    return _digest(_read(home))


def parse_setting(key: str, text: str) -> Any:
    """Convert typed text to the value of a field of `Config`. Raises UsageError."""
    try:
        return SETTINGS[key].read(text)
    except ArgumentTypeError as error:
        raise UsageError(f"{SETTINGS[key].path} {error}") from error


def is_editable(home: Home) -> bool:
    """Return whether this process may replace config.toml. A file without write permission is left alone."""
    file = home.settings.resolve()
    if file.exists() and not (file.stat().st_mode & stat.S_IWUSR and os.access(file, os.W_OK)):
        return False
    return os.access(file.parent, os.W_OK)


@dataclass(frozen=True, slots=True)
class SettingsEdit:
    """A validated change of config.toml that has not been written yet."""

    home: Home
    version: str
    """The digest of the file that the change is based on."""
    text: str
    config: Config

    @classmethod
    def prepare(cls, home: Home, changes: Mapping[str, Any], version: str) -> "SettingsEdit":
        """Apply changes, given by their field names in `Config`, to the text of the file. Comments and layout are kept.

        Raises UsageError if the result is invalid or the file no longer has this version, and UnavailableError if the
        file is read-only.
        """
        if not is_editable(home):
            raise UnavailableError(f"{home.settings} is read-only for this node: edit it as its owner")
        data = _read(home, version)
        wanted = replace(home.config(), **changes)
        check_onion_services(wanted)
        text = edit_settings(home.settings, value_parsers.decode_text(data) or template(), changes)
        return cls(home, version, text, wanted)

    def save(self) -> None:
        """Replace the file atomically. Raises UsageError if it has changed meanwhile, and UnavailableError."""
        with _WRITING:
            _read(self.home, self.version)
            save_settings(self.home.settings, self.text)


def _read(home: Home, version: str | None = None) -> bytes:
    """Return the file's content, which is empty if it is missing. Raise UsageError unless it has the given version."""
    try:
        data = home.settings.read_bytes()
    except FileNotFoundError:
        data = b""
    except OSError as error:
        raise UnavailableError(f"{home.settings} cannot be read: {reason(error)}") from error
    if version not in {None, _digest(data)}:
        raise UsageError(
            f"{home.settings} was changed meanwhile, so nothing was saved: check the values and try again",
            ErrorId.SETTINGS_CHANGED,
        )
    return data


def _digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def _find_lost_settings(home: Home) -> Iterator[str]:
    from node.store.chunks.files import file_size

    if home.vault.exists() and home.version.exists() and not file_size(home.settings):
        yield (
            f"{home.settings} is missing or empty, so all settings have their defaults, including backups and alerts: "
            f"restore it, or accept that with `echo '# defaults' > {shell_word(home.settings)}`"
        )


LOST_SETTINGS: Final = LossCheck(_find_lost_settings, as_damage=OnDamage.IGNORE)
