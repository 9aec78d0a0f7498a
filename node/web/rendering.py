"""Pages from templates: what users wrote is text in them, whatever it looks like."""

from pathlib import Path
from typing import Any, Final

import segno
from fastapi import Request
from fastapi.responses import HTMLResponse, RedirectResponse, Response
from jinja2 import Environment, FileSystemLoader, StrictUndefined

from node.web.pages.i18n import Wording, commands, iso, zone

HERE: Final = Path(__file__).parent
TEMPLATES: Final = Environment(
    loader=FileSystemLoader([HERE / "pages" / "templates", HERE / "playback" / "templates"]),
    autoescape=True,
    undefined=StrictUndefined,
    trim_blocks=True,
    lstrip_blocks=True,
)
TEMPLATES.globals |= {"iso": iso, "zone": zone}
TEMPLATES.filters["commands"] = commands
TEMPLATES.filters["qr"] = lambda text: segno.make_qr(text, error="l", boost_error=False).svg_inline(
    light="white", omitsize=True
)


def page(request: Request, template: str, *, status: int = 200, **facts: Any) -> Response:
    """A template with some facts; it also knows `visitor`, who has signed in or None, `csrf` for its forms, and `path`.

    `_` gives a text in the reader's language, and `w` writes numbers and times as his country does.
    """
    visitor = getattr(request.state, "visitor", None)
    known = {"visitor": visitor, "csrf": "" if visitor is None else visitor.csrf, "path": request.url.path}
    wording = Wording(request.headers.get("accept-language", ""))
    known |= {"w": wording, "_": wording.text}
    return HTMLResponse(TEMPLATES.get_template(template).render(known | facts), status)


def anew(request: Request, path: str, **facts: Any) -> Response:
    """A page that leads on to another one once the node has begun anew: by a script, or without one after a while."""
    answer = page(request, "starting.html", **{"joined": "", "next": path, **facts})
    answer.headers["refresh"] = f"45; url={path}"
    return answer


def see_other(path: str) -> Response:
    """After a form was taken: another page, which may be loaded again without sending anything twice."""
    return RedirectResponse(path, 303)
