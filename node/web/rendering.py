"""Renders templates. All values are escaped, so users' text is never interpreted as HTML."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import segno
from fastapi import Request
from fastapi.responses import HTMLResponse, RedirectResponse, Response
from jinja2 import Environment, FileSystemLoader, StrictUndefined

from node.home.data_directory import is_desktop_session
from node.home.peer_names import PeerNames
from node.web.pages.i18n import Localizer, commands, iso, zone
from pipeline.proofs.rights import Right

HERE: Final = Path(__file__).parent
TEMPLATES: Final = Environment(
    loader=FileSystemLoader(
        [HERE / "pages" / "templates", HERE / "playback" / "templates", HERE / "setup" / "templates"]
    ),
    autoescape=True,
    undefined=StrictUndefined,
    trim_blocks=True,
    lstrip_blocks=True,
)
TEMPLATES.globals |= {"iso": iso, "zone": zone}
TEMPLATES.globals["is_desktop_session"] = is_desktop_session
TEMPLATES.globals["rights"] = {right.value: right for right in Right}
TEMPLATES.filters["commands"] = commands
TEMPLATES.filters["qr"] = lambda text: segno.make_qr(text, error="l", boost_error=False).svg_inline(
    light="white", omitsize=True
)


def page(
    request: Request,
    template: str,
    values: Mapping[str, object] | None = None,
    /,
    *,
    status: int = 200,
    **arguments: object,
) -> Response:
    """Render a template with the given values and keyword arguments.

    Every template also gets `visitor` (the signed-in user or None), `csrf` for its forms, `path`, `peer_names`,
    `has_network`, the translation functions `_` and `ngettext`, and `w`, which formats numbers and times for the
    reader's locale.
    """
    visitor = getattr(request.state, "visitor", None)
    known = {"visitor": visitor, "csrf": "" if visitor is None else visitor.csrf, "path": request.url.path}
    home = request.app.state.ask.home
    known |= {"peer_names": PeerNames(home.names), "has_network": home.network.exists()}
    known["unapplied"] = getattr(request.state, "unapplied", None)  # for the offer to restart
    localizer = Localizer(request.headers.get("accept-language", ""))
    known |= {"w": localizer, "_": localizer.gettext, "ngettext": localizer.ngettext}
    return HTMLResponse(TEMPLATES.get_template(template).render({**known, **(values or {}), **arguments}), status)


def restart_page(request: Request, path: str, **values: Any) -> Response:
    """Render a page that redirects once the node has restarted: by script, or after a delay without one."""
    answer = page(request, "starting.html", {"joined": "", "next": path, **values})
    answer.headers["refresh"] = f"45; url={path}"
    return answer


def see_other(path: str) -> Response:
    """Redirect after a form was submitted, so that reloading the page does not submit it again."""
    return RedirectResponse(path, 303)
