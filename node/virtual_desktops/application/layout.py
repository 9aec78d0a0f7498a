"""The fixed keyboard layout of a desktop whose application passes on key positions instead of characters."""

import re
from pathlib import Path
from typing import Final

from node.exits import UnavailableError, UsageError, explain_os_errors
from pipeline.child import child
from pipeline.system_packages import missing_program

_CATALOGUE: Final = Path("/usr/share/X11/xkb/rules/evdev.lst")


def check_layout(layout: str) -> None:
    """Raise UsageError or UnavailableError unless XKB has a layout, such as `de` or `ch(fr)`."""
    if problem := missing_program(("setxkbmap", "x11-xkb-utils")):
        raise UnavailableError(problem)
    if layout not in _known_layouts():
        raise UsageError(
            f"there is no keyboard layout “{layout[:64]}”: use a name such as us, de or ch(fr) from {_CATALOGUE}"
        )


async def set_layout(display: str, layout: str) -> None:
    """Give a virtual display a keyboard layout. Raises UnavailableError."""
    async with child(["setxkbmap", "-display", display, "-layout", layout]) as setting:
        if await setting.wait():
            raise UnavailableError(f"setxkbmap cannot load the keyboard layout “{layout}”: choose another")


def _known_layouts() -> set[str]:
    with explain_os_errors("the list of keyboard layouts cannot be read"):
        catalogue = _CATALOGUE.read_text(encoding="utf-8")
    layouts, variants = (catalogue.partition(f"! {title}\n")[2].partition("\n!")[0] for title in ("layout", "variant"))
    return {
        *re.findall(r"(?m)^ +(\S+)", layouts),
        *(f"{layout}({variant})" for variant, layout in re.findall(r"(?m)^ +(\S+) +(\S+):", variants)),
    }
