"""Renders a template of the web UI without a server."""

from pathlib import Path
from typing import Any

from node.home.peer_names import PeerNames
from node.web.accounts import ROLES, Visitor
from node.web.forms.state import FormState
from node.web.pages.i18n import Localizer
from node.web.rendering import TEMPLATES


def render(template: str, role: str = "operator", **values: Any) -> str:
    w = Localizer("en-GB")
    known = {
        "w": w,
        "_": w.gettext,
        "ngettext": w.ngettext,
        "visitor": Visitor("ann", ROLES[role]),
        "csrf": "c",
        "path": "/",
        "query": "",
        "form_state": FormState(),
        "has_network": True,
        "takes_passphrase": lambda: False,
        "peer_names": PeerNames(Path("/nonexistent")),
    }
    return TEMPLATES.get_template(template).render(known | values)
