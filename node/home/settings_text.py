"""The one writer of config.toml: the template, and changes that keep the rest of a file as it is."""

import json
import stat
import textwrap
from argparse import ArgumentTypeError
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from node.exits import UsageError, explain_os_errors
from node.home.settings import SECTIONS, SETTINGS
from node.home.settings_validation import validate
from node.text import value_parsers
from pipeline import durable

_TEMPLATE_COLUMNS: Final = 100
_LATER_SECTIONS: Final = frozenset({"search"})
"""The sections that an earlier release refuses even if they are empty. The template comments out their headers."""
_UNCOMMENT_HEADER: Final = "## To change a setting of this section, also remove the # in the next line."


def template() -> str:
    """Return a config.toml in which every setting is described and commented out at its default."""
    lines = ["## Settings of this Lucid node. All are optional; the lines that start with one # show the defaults."]
    for section, keys in SECTIONS.items():
        header = f"[{section}]"
        lines += ["", *([_UNCOMMENT_HEADER, f"# {header}"] if section in _LATER_SECTIONS else [header])]
        for spec in (SETTINGS[key] for key in keys.values()):
            text = spec.description if spec.accepts is None else f"{spec.description} Values: {spec.accepted}."
            wrapped = textwrap.wrap(text, _TEMPLATE_COLUMNS, break_long_words=False, break_on_hyphens=False)
            lines += ["", *(f"## {line}" for line in wrapped), f"# {spec.name} = {json.dumps(spec.default)}"]
    return "\n".join(lines) + "\n"


def edit_settings(file: Path, text: str, chosen: Mapping[str, int | str]) -> str:
    """Return a file's text with values set, once it is certain that nothing else changes. Raises UsageError."""
    import tomllib  # every command imports this module, but not every command reads settings

    try:
        edited = set_values(chosen, text)
        if "\r\n" in text:
            edited = edited.replace("\r\n", "\n").replace("\n", "\r\n")
        wanted = value_parsers.settings(text)
        for key, value in chosen.items():
            wanted.setdefault(SETTINGS[key].section, {})[SETTINGS[key].name] = value
        validate(file, edited, wanted)
        if tomllib.loads(edited) == wanted:
            return edited
        cause = "other settings would change too"
    except (ArgumentTypeError, ValueError) as error:
        cause = str(error)
    names = ", ".join(SETTINGS[key].path for key in chosen)
    raise UsageError(f"cannot change {names} in {file} ({cause}): edit it by hand")


def save_settings(file: Path, text: str) -> None:
    """Replace the file with a result of `edit_settings`, keeping its mode. Raises UnavailableError."""
    with explain_os_errors(f"{file} cannot be written"):
        durable.replace(file, text.encode(), stat.S_IMODE(file.stat().st_mode) if file.exists() else 0o644)


def set_values(chosen: Mapping[str, int | str], text: str) -> str:
    """Return the text of a settings file with values set, given by their field names in `Config`.

    A new setting replaces its commented default. Raises ArgumentTypeError or ValueError if the text is not valid.
    """
    import tomlkit  # most commands only read settings

    text = value_parsers.settings_as_toml(text)
    for key, value in chosen.items():
        spec = SETTINGS[key]
        document = tomlkit.parse(_uncommented(text, key))
        if spec.section not in document:
            document[spec.section] = tomlkit.table()
        document[spec.section][spec.name] = tomlkit.value(value_parsers.toml_value(value))
        text = tomlkit.dumps(document)
    return text


def _uncommented(text: str, key: str) -> str:
    """Return TOML in which the template's lines for a setting are active, if that changes nothing else."""
    import tomllib

    spec, table = SETTINGS[key], tomllib.loads(text)
    section = table.get(spec.section, {})
    if not isinstance(section, dict):
        raise ValueError(f"{spec.section} is not a section")  # noqa: TRY004 - a mistake in the file
    if spec.name in section:
        return text
    with_header = (
        text if spec.section in table else text.replace(f"{_UNCOMMENT_HEADER}\n# [{spec.section}]", f"[{spec.section}]")
    )
    lines = with_header.split("\n")
    for number, line in enumerate(lines):
        if line.startswith(f"# {spec.name} = "):
            candidate = "\n".join([*lines[:number], line.removeprefix("# "), *lines[number + 1 :]])
            with suppress(tomllib.TOMLDecodeError, KeyError):
                changed = tomllib.loads(candidate)
                del changed[spec.section][spec.name]
                if changed == table | {spec.section: section}:
                    return candidate
    return text
