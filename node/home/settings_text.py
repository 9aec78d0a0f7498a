"""Writes the text of config.toml: the template, and changes that keep the rest of a file as it is."""

import json
import re
import textwrap
from collections.abc import Mapping
from typing import Final

from node.home.settings import SECTIONS, SETTINGS

_TEMPLATE_COLUMNS: Final = 100
_LATER_SECTIONS: Final = frozenset({"search"})
"""The sections that an earlier release refuses even if they are empty. The template comments out their headers."""
_UNCOMMENT_HEADER: Final = "## To change a setting of this section, also remove the # in the next line."
_HEADER: Final = r"(?m)^[ \t]*\[[ \t]*{}[ \t]*\][ \t\r]*(?:#.*)?$"
_STRING: Final = r"""(?s:'{3}.*?'{3}|"{3}.*?"{3})|"(?:[^"\\\n]|\\.)*"|'[^'\n]*'"""
_VALUE: Final = rf"""(?:{_STRING})(?![^\s#])|\[(?:{_STRING}|#.*|[^]"'#])*+\]|[^#\r\n]*[^#\s]"""
"""A string, an array, or unquoted text up to a comment."""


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


def set_values(chosen: Mapping[str, int | str], text: str) -> str:
    """Return the text of a settings file with values set, given by their field names in `Config`.

    A setting replaces its existing line, even a commented one; otherwise it is added at the top of its section.
    """
    for key, value in chosen.items():
        section = SETTINGS[key].section
        name = SETTINGS[key].name
        line = f"{name} = {json.dumps(value, ensure_ascii=False)}"
        if not re.search(_HEADER.format(section), text):
            text = text.replace(f"{_UNCOMMENT_HEADER}\n# [{section}]", f"[{section}]")
        if (begins := re.search(_HEADER.format(section), text)) is None:
            text = f"{text.rstrip()}\n\n[{section}]\n{line}\n"
            continue
        before = text[: begins.end()]
        rest = text[begins.end() :]
        ends = re.search(_HEADER.format(r"\w+"), rest)
        inside, after = (rest, "") if ends is None else (rest[: ends.start()], rest[ends.start() :])
        assignment = rf"({name}[ \t]*=[ \t]*(?:{_VALUE}))"
        if active := re.search(rf"(?m)^[ \t]*{assignment}", inside):
            inside = inside[: active.start(1)] + line + inside[active.end() :]
        elif commented := re.search(rf"(?m)^# {assignment}", inside):
            inside = inside[: commented.start()] + line + inside[commented.end() :]
        else:
            inside = f"\n{line}{inside}"
        text = before + inside + after
    return text
