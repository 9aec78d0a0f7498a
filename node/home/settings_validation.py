"""Checks a whole config.toml, and names the line and the fix of each error."""

import re
from argparse import ArgumentTypeError
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from node.exits import UsageError
from node.home.settings import SECTIONS, SETTINGS, Config

_REQUIRED_BY_TOR_MODE: Final[Mapping[str, tuple[str, ...]]] = {
    "system": ("tor_control",),
    "external": ("tor_socks", "tor_onion"),
}


def _advice_for_unknown(section: str, name: str) -> str:
    """Name the sections that have a setting, since people append it to the file, or else list this section's."""
    homes = [f"[{other}]" for other, names in SECTIONS.items() if name in names]
    return f"put {name} under {' or '.join(homes)}" if homes else f"{section} has {', '.join(SECTIONS[section])}"


def validate(file: Path, text: str, table: Mapping[str, Any]) -> Config:
    """Validate a parsed settings file. Raise one UsageError that lists every error with its line number."""
    errors = list[str]()
    values = dict[str, Any]()
    section_of = {spec.name: spec.section for spec in SETTINGS.values()}
    for section, settings in table.items():
        if section in section_of and not isinstance(settings, dict):
            errors.append(
                f"{_line_of(text, section)}{section} is outside any section: put it under [{section_of[section]}]"
            )
            continue
        if settings == {}:
            continue  # the template of a later release may have a section that this one lacks
        if section not in SECTIONS or not isinstance(settings, dict):
            line = _line_of(text, section)
            errors.append(f"{line}[{section}] is not a section; the sections are {', '.join(SECTIONS)}")
            continue
        for name, value in settings.items():
            if (key := SECTIONS[section].get(name)) is None:
                advice = _advice_for_unknown(section, name)
                errors.append(f"{_line_of(text, section, name)}{section}.{name} is not a setting; {advice}")
                continue
            try:
                values[key] = SETTINGS[key].read(value)
            except ArgumentTypeError as error:
                errors.append(f"{_line_of(text, section, name)}{section}.{name} {error}")
    mode = values.get("tor_mode", "")
    missing = [SETTINGS[key].name for key in _REQUIRED_BY_TOR_MODE.get(mode, ()) if not values.get(key)]
    errors += [f'tor.mode = "{mode}" needs tor.{name}' for name in missing]
    errors += [
        f'tor.{name} requires managed mode, but tor.mode is "{mode}": put {it} in the torrc of that tor'
        for name, it in (("bridges", "them"), ("proxy", "it"))
        if mode in _REQUIRED_BY_TOR_MODE and values.get(f"tor_{name}")
    ]
    if errors:
        raise UsageError(f"{file}: " + "; ".join(errors))
    return Config(**values)


def _line_of(text: str, *path: str) -> str:
    """Return the prefix "line N: " for the first line that names a section or a setting, or an empty string."""
    header = list[str]()
    for number, row in enumerate(text.splitlines(), 1):
        names = re.findall(r"[^\s\[\].\"']+", re.split(r"[=#]", row)[0])
        if row.lstrip().startswith("["):
            header, names = names, []
        if re.search(r"=\s*{", row):
            names += [name for name in path[1:] if name in row]
        if tuple(header + names)[: len(path)] == path:
            return f"line {number}: "
    return ""
