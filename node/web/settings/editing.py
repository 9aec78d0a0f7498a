"""The rules for changing settings from a browser, which are stricter than those for editing config.toml.

A person with a shell can already run any program as the node's user. A person with only the web UI must not gain that.
"""

import os
import stat
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from node.appliance.outdated_units import blocks_bridges, is_denied, reinstall_command
from node.backup.options import effective_config
from node.exits import ErrorId, UsageError, reason
from node.home.data_directory import Home
from node.home.settings import AUTO, SECTIONS, SETTINGS
from node.home.settings_file import SettingsEdit, parse_setting
from node.network_spec.membership import joined_network
from node.text.console import shell_word
from node.web.forms.refusals import FieldError, Refusal, refusal_of, untranslated
from node.web.pages.i18n import translatable
from node.web.settings.groups import HINTS, group_of

HARMLESS: Final = frozenset(
    {
        "fps",
        "quota_gb",
        "replicas_gb",
        "owner_limits",
        "traffic_gb_per_month",
        "replica_mbit_per_s",
        "stripes",
        "search_index",
        "search_languages",
    }
)
"""The settings that need no confirmation. Any other, including one added later, may expose or delete something."""
SECRET: Final = frozenset({"alerts_webhook", "tor_bridges", "tron_nodes"})
"""The settings that are never shown, because their values may contain a password or an API key."""
LOCKED: Final = frozenset({"store_at"})
"""The settings that only a command can change, because data must move with them."""
_WRITTEN_PATHS: Final = frozenset({"alerts_file", "backup_to", "store_chunks_to", "replicas_at"})
_ALERT_SUFFIXES: Final = (".jsonl", ".log")


def changes_in(home: Home, section: str, sent: Mapping[str, str]) -> dict[str, object]:
    """Return the settings that a group's form changes. Raises one UsageError with every invalid field."""
    if (group := group_of(section)) is None:
        raise UsageError(f"the section must be one of {', '.join(SECTIONS)}")
    config = effective_config(home)
    changes = dict[str, object]()
    errors = list[FieldError]()
    for key in group.keys:
        try:
            if (text := _submitted(key, sent)) is not None and (value := read_setting(key, text)) != getattr(
                config, key
            ):
                changes[key] = value
        except FieldError as error:
            errors.append(error)
    if errors:
        raise FieldError("; ".join(map(str, errors)), *(refusal for error in errors for refusal in error.refusals))
    return changes


def read_setting(key: str, text: str, field: str = "") -> Any:
    """Convert a field's text to a setting's value. Raises FieldError, without the text, which may be secret."""
    try:
        return parse_setting(key, text)
    except UsageError:
        spec, fields = SETTINGS[key], (field or key,)
        if isinstance(spec.accepts, range):
            limits = {"low": str(spec.accepts[0]), "high": str(spec.accepts[-1])}
            refusal = Refusal(translatable("Enter a whole number from {low} to {high}."), fields, limits)
        elif key in HINTS:
            refusal = Refusal(translatable("This value is not accepted. Write it as explained here."), fields)
        else:
            refusal = untranslated(f"this must be {spec.accepted}", fields)
        raise FieldError(f"{spec.path} must be {spec.accepted}", refusal) from None


def describe_changes(changes: Mapping[str, object]) -> str:
    """Name changed settings for the administrative log, with their new values unless those may hold a secret."""
    return " ".join(
        SETTINGS[key].path if key in SECRET | LOCKED or "@" in str(value) else f"{SETTINGS[key].path}={value}"
        for key, value in changes.items()
    )


def _submitted(key: str, sent: Mapping[str, str]) -> str | None:
    """Return the text that a form gives for a setting, or None to keep its value."""
    if isinstance(SETTINGS[key].default, bool):
        return str(key in sent)  # a browser omits an unticked box
    if key in SECRET and not sent.get(key, "").strip():
        return "" if f"remove {key}" in sent else None
    return sent.get(key)


def prepare_edit(home: Home, changes: Mapping[str, object], version: str) -> SettingsEdit:
    """Validate changes that come from a browser. Raises UsageError or UnavailableError."""
    for key, value in changes.items():
        if (refusal := _service_refusal(home, key, str(value)) or _refusal(home, key, value)) is not None:
            raise FieldError(f"{SETTINGS[key].path} {refusal}", untranslated(f"this {refusal}", (key, "to")))
        if key in _WRITTEN_PATHS and _is_inside(home, str(value)):
            message = f"{SETTINGS[key].path} is inside the data directory: choose another location"
            error = UsageError(message, ErrorId.INSIDE_DATA_DIRECTORY)
            raise FieldError(message, refusal_of(error, (key, "to"))) from error
    return SettingsEdit.prepare(home, changes, version)


def _service_refusal(home: Home, key: str, value: str) -> str | None:
    """Return what to run for a value that the service's sandbox or firewall would defeat."""
    is_path = key in _WRITTEN_PATHS and value.startswith("/")
    if not (is_denied(home, Path(value)) if is_path else key == "tor_bridges" and blocks_bridges(home, value)):
        return None
    first = f"run `lucid-node backup add {shell_word(value)}`" if key == "backup_to" else "set it in config.toml"
    return f"is not yet allowed to the service: {first}, then run {reinstall_command(home)}"


def _refusal(home: Home, key: str, value: Any) -> str | None:
    """Return the reason why a browser may not choose a value that is valid in the file."""
    match key:
        case _ if key in LOCKED:
            return "cannot be changed here, because the records must move too: use `lucid-node store move --to URL`"
        case "web_listen" if not value.startswith("127."):
            return "would put the web UI out of this browser's reach: if you want that, edit config.toml"
        case "alerts_file" if value and Path(value).resolve().suffix not in _ALERT_SUFFIXES:
            return f"must end in {' or '.join(_ALERT_SUFFIXES)}, so that alerts cannot damage another kind of file"
        case "tron_nodes" if ",key-file=" in value:
            return "cannot name a key-file here, because that file is sent to the node: use key=KEY or edit config.toml"
        case "replicas_at" if value and not os.path.isdir(value):
            return "must be an existing directory: mount its disk and create it first"
        case "wallet_pkcs11" if value:
            return _library_refusal(Path(value))
        case "transport" if (terms := joined_network(home)) is not None:
            used = terms.genesis.carrier.name.lower()
            return None if value in {AUTO, used} else f"must be {AUTO} or {used} in the network {terms.genesis.name}"
        case _:
            return None


def _is_inside(home: Home, path: str) -> bool:
    return path.startswith("/") and Path(path).resolve().is_relative_to(home.path.resolve())


def _library_refusal(library: Path) -> str | None:
    """Accept only a library that root installed, because loading it runs its code."""
    try:
        stats = [part.stat() for path in (library, library.resolve()) for part in (path, *path.parents)]
    except OSError as error:
        return f"cannot be read: {reason(error)}"
    if any(status.st_uid != 0 or status.st_mode & (stat.S_IWGRP | stat.S_IWOTH) for status in stats):
        return "must be a library that only root can change: install it system-wide, or edit config.toml"
    return None
