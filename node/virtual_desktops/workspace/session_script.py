"""The script of a virtual desktop's session, and the settings for whichever of its programs are installed."""

import shutil
from pathlib import Path
from string import Template
from typing import Final

_LAUNCHER: Final = "jgmenu --simple --csv-cmd='jgmenu_run apps' --config-file='@SETTINGS@/jgmenurc'"
_FILES: Final = {
    name: Path(__file__).with_name(name).read_text(encoding="utf-8")
    for name in ("session.sh", "openbox.xml", "menu.xml", "tint2rc", "jgmenurc")
}
"""Read at once, because a desktop may outlive the installed version."""
SESSION_SCRIPT: Final = _FILES["session.sh"]


def settings_arguments(terminal: str) -> list[str]:
    """Return the name and the contents of each settings file, as the script takes them."""
    has_panel, has_launcher = bool(shutil.which("tint2")), bool(shutil.which("jgmenu"))
    applications = ""
    if has_launcher:
        action = f'<action name="Execute"><command>{_LAUNCHER} --at-pointer</command></action>'
        applications = f'<item label="Applications">{action}</item>'
    elif shutil.which("obamenu"):
        applications = '<menu id="applications" label="Applications" execute="obamenu"/>'
    values = {
        "terminal": terminal,
        "launcher": _LAUNCHER,
        "applications": applications,
        "panel_items": "PPT" if has_launcher else "PT",
        # Without a panel a minimised window would vanish, and nothing on an empty desktop would lead to the menu.
        "title_layout": "LIMC" if has_panel else "LMC",
        "menu_buttons": "Right" if has_panel else "Left Right",
    }
    names = ["openbox.xml", "menu.xml", "jgmenurc", *(["tint2rc"] if has_panel else [])]
    return [word for name in names for word in (name, Template(_FILES[name]).substitute(values))]
