"""Generates the lists of rights for the auditor's page and the viewer from the enum `Right`."""

import json
from pathlib import Path
from typing import Final

from node.web.pages.i18n import Localizer
from pipeline.proofs.rights import RIGHT_NAMES, Right

ROOT: Final = Path(__file__).parent.parent.parent
BANNER: Final = "// Generated from pipeline/proofs/rights.py by `./lucid page`.\n"


def build_javascript() -> str:
    """Return the module with the rights' names, and what each allows in English and German."""
    german = Localizer("de")
    actions = "".join(
        f"  {right}: {json.dumps([right.action, german.gettext(right.action)], ensure_ascii=False)},\n"
        for right in Right
    )
    return f"{BANNER}export const RIGHTS = {json.dumps(RIGHT_NAMES)}\nexport const ACTIONS = {{\n{actions}}}\n"


def build_typescript() -> str:
    """Return the module with the type of a right's name."""
    return f"{BANNER}export type Right = {' | '.join(map(json.dumps, RIGHT_NAMES))}\n"


RIGHT_LISTS: Final = {
    ROOT / "pipeline" / "proofs" / "page" / "rights.mjs": build_javascript,
    ROOT / "node" / "sharing" / "page" / "src" / "visit" / "right-names.ts": build_typescript,
}
