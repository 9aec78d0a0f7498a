"""Renders templates. All values are escaped, so users' text is never interpreted as HTML."""

import re
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

import segno
from fastapi import Request
from fastapi.responses import HTMLResponse, RedirectResponse, Response
from jinja2 import Environment, FileSystemLoader, StrictUndefined

from node.alerts.advice import PAGE_LINKS, advice_for
from node.home.data_directory import is_desktop_session
from node.home.peer_names import PeerNames
from node.text.console import clock, shell_word
from node.text.ordinary_text import fold_text
from node.web.auth import confirms_with_passphrase
from node.web.forms.refusals import refusal_of, untranslated
from node.web.forms.state import FormState, RefusedForm, refused_form
from node.web.manual import finding_link, page_link
from node.web.pages.i18n import Localizer, commands, iso, sentence, zone
from node.web.settings.groups import label_of
from pipeline.proofs.extent import joined_gaps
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
TEMPLATES.globals |= {"iso": iso, "zone": zone, "joined_gaps": joined_gaps}
TEMPLATES.globals |= {"advice_for": advice_for, "page_links": PAGE_LINKS}
TEMPLATES.globals |= {"manual_of_page": page_link, "manual_of_finding": finding_link}
TEMPLATES.globals["is_desktop_session"] = is_desktop_session
TEMPLATES.globals["rights"] = {right.value: right for right in Right}
TEMPLATES.globals |= {"clock": clock, "setting_label": label_of, "refusal_of": refusal_of, "untranslated": untranslated}
TEMPLATES.filters |= {"commands": commands, "sentence": sentence, "shell_word": shell_word}
TEMPLATES.filters["pairs"] = lambda names: [(name, name) for name in names]
TEMPLATES.filters["qr"] = lambda text: segno.make_qr(text, error="l", boost_error=False).svg_inline(
    light="white", omitsize=True
)


def localizer_of(request: Request) -> Localizer:
    """Return the translations and formats for a request's reader."""
    return Localizer(request.headers.get("accept-language", ""))


def page(
    request: Request,
    template: str,
    values: Mapping[str, object] | None = None,
    /,
    *,
    status: int = 200,
    refused: RefusedForm | None = None,
    **arguments: object,
) -> Response:
    """Render a template with the given values and keyword arguments.

    Every template also gets `visitor` (the signed-in user or None), `csrf` for its forms, `form_state`, `path`,
    `peer_names`, `has_network`, the function `takes_passphrase`, the translation functions `_` and `ngettext`, and `w`,
    which formats numbers and times for the reader's locale.
    """
    visitor = getattr(request.state, "visitor", None)
    known = {"visitor": visitor, "csrf": "" if visitor is None else visitor.csrf, "path": request.url.path}
    known |= {"form_state": FormState(refused or refused_form(request)), "query": request.url.query}
    if visitor is not None:
        home = request.app.state.ask.home
        known |= {"peer_names": PeerNames(home.names), "has_network": home.network.exists()}
        known["takes_passphrase"] = partial(confirms_with_passphrase, request, visitor)
    known["unapplied"] = getattr(request.state, "unapplied", None)  # for the offer to restart
    localizer = localizer_of(request)
    known |= {"w": localizer, "_": localizer.gettext, "ngettext": localizer.ngettext}
    return HTMLResponse(TEMPLATES.get_template(template).render({**known, **(values or {}), **arguments}), status)


def error_page(request: Request, status: int, refused: RefusedForm, message: str = "") -> Response:
    """Render the page for an error that has no form to return to. `message` is its wording for a terminal."""
    return page(request, "error.html", status=status, refused=refused, kind=status, message=message)


def download_headers(name: str) -> dict[str, str]:
    """Return the header that saves a response under any name, with an ASCII form for old clients (RFC 6266)."""
    if re.fullmatch(r"[\w .-]+", name, re.ASCII):
        return {"content-disposition": f'attachment; filename="{name}"'}
    plain = re.sub(r"[^a-z0-9 .-]", "_", fold_text(name))
    return {"content-disposition": f"attachment; filename=\"{plain}\"; filename*=UTF-8''{quote(name, safe='')}"}


def restart_page(request: Request, path: str, **values: Any) -> Response:
    """Render a page that redirects once the node has restarted: by script, or after a delay without one."""
    answer = page(request, "starting.html", {"joined": "", "next": path, **values})
    answer.headers["refresh"] = f"45; url={path}"
    return answer


def see_other(path: str) -> Response:
    """Redirect after a form was submitted, so that reloading the page does not submit it again."""
    return RedirectResponse(path, 303)
