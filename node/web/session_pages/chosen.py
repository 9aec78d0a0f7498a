"""The sessions that an action applies to. Its address has one ID or ID prefix, or several with commas between them."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Annotated, Final
from urllib.parse import quote, unquote, urlencode

from fastapi import APIRouter, Depends, Query, Request
from fastapi.responses import Response

from node.exits import UsageError
from node.home.data_directory import Home
from node.sessions.calls import (
    ANNOTATE,
    NOTE,
    REMOVE_NOTE,
    AnnotateArguments,
    RemoveNoteArguments,
    SessionTextArguments,
)
from node.sessions.index.lookup_client import annotations_of
from node.sessions.read_home import open_for_reading, resolve_session
from node.web.accounts import Scope
from node.web.auth import Authenticated, Form, needs, own_page
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.forms.refusals import Refusal, field_error
from node.web.forms.state import RefusedForm
from node.web.pages.i18n import translatable
from node.web.rendering import error_page, page, see_other
from node.web.request_log import NOT_LOGGED, actor_of, add_log_details, logs
from node.web.session_pages.descriptions import SessionTitle, titles_of
from node.web.session_pages.sessions import PAGE

router: Final = APIRouter()
CHOSEN_MAX: Final = PAGE
_ACTIONS: Final = ("label", "hold", "export", "delete")


@dataclass(frozen=True, slots=True)
class ChosenSessions:
    """The sessions, and those of them that are on legal hold."""

    titles: list[SessionTitle]
    held: list[SessionTitle]

    @property
    def ids(self) -> list[str]:
        """The full IDs."""
        return [title.session for title in self.titles]

    @property
    def address(self) -> str:
        """The path below which the actions on these sessions are."""
        return f"/sessions/{','.join(self.ids)}"


async def _chosen(request: Request, ask: DaemonClientDep, wanted: str) -> ChosenSessions:
    is_annotating = request.url.path.endswith(("/label", "/hold"))

    def read(home: Home) -> ChosenSessions:
        if len(names := wanted.split(",")) > CHOSEN_MAX:
            raise UsageError(f"at most {CHOSEN_MAX} sessions can be chosen at once")
        with open_for_reading(home.records) as reader:
            ids = [*dict.fromkeys(resolve_session(reader, name, elsewhere=is_annotating).hex() for name in names)]
        annotations = annotations_of(home.path, ids)
        titles = titles_of(request, {one: annotations[one]["label"] if one in annotations else "" for one in ids})
        held = [title for one, title in titles.items() if one in annotations and annotations[one]["holds"]]
        return ChosenSessions([*titles.values()], held)

    chosen: ChosenSessions = await ask.run_in_thread(read)
    add_log_details(request, session=" ".join(chosen.ids))
    return chosen


Chosen = Annotated[ChosenSessions, Depends(_chosen)]
"""The type of a route argument that receives the sessions in the path's `wanted`."""


def action_page(name: str) -> Callable[[Request, Mapping[str, str]], str]:
    """Return the function for `forms_on` that gives the address of an action's page."""

    def address(request: Request, sent: Mapping[str, str]) -> str:
        return f"/sessions/{quote(request.path_params['wanted'], safe=',')}/{name}?{urlencode({'back': sent['back']})}"

    return address


@router.get("/selection", dependencies=[NOT_LOGGED])
async def follow_selection(
    request: Request, session: Annotated[list[str] | None, Query()] = None, do: str = "", back: str = ""
) -> Response:
    """Lead from the library's checkboxes to the page of an action."""
    if not session or do not in _ACTIONS:
        refusal = Refusal(translatable("No session is selected. Go back, and tick the sessions in the library."))
        return error_page(request, 400, RefusedForm("", {}, [refusal]))
    return see_other(f"/sessions/{quote(','.join(session), safe=',')}/{do}?{urlencode({'back': back})}")


@router.get("/sessions/{wanted}/label", dependencies=[needs(Scope.OPERATE), NOT_LOGGED])
@router.get("/sessions/{wanted}/hold", dependencies=[needs(Scope.OPERATE), NOT_LOGGED])
async def show_annotation_form(request: Request, chosen: Chosen, back: str = "") -> Response:
    """Show the form that labels the sessions, or the forms that place and release holds."""
    do = request.url.path.rpartition("/")[2]
    return page(request, "annotate.html", chosen=chosen, do=do, back=own_page(back, "/sessions"))


def _annotation_form(request: Request, sent: Mapping[str, str]) -> str:
    if sent["back"]:
        return action_page("label" if sent["do"] == "label" else "hold")(request, sent)
    return f"/sessions/{quote(request.path_params['wanted'], safe='')}"


@router.post(
    "/sessions/{wanted}",
    dependencies=[
        needs(Scope.OPERATE),
        logs("annotate", "label", "note", "hold", "release", verb_alone=True),
        forms_on(_annotation_form),
    ],
)
async def annotate(ask: DaemonClientDep, who: Authenticated, wanted: str, sent: Form) -> Response:
    """Label sessions, place or release their legal holds, or add a note to one."""
    if sent["do"] == "note":
        if not sent["text"].strip():
            raise field_error("text", translatable("Type the note first."))
        await ask(NOTE, SessionTextArguments(session=wanted, text=sent["text"]))
    elif sent["do"] in {"label", "hold", "release"}:
        text = sent["text"] if sent["do"] == "label" else sent["reason"] or sent["text"]
        await ask(
            ANNOTATE, AnnotateArguments(sessions=wanted.split(","), action=sent["do"], text=text, actor=actor_of(who))
        )
    else:
        raise UsageError("the field `do` must be one of label, note, hold, release")
    return see_other(own_page(sent["back"], f"/sessions/{quote(wanted.partition(',')[0], safe='')}"))


@router.post(
    "/sessions/{wanted}/notes/{at}/remove",
    dependencies=[needs(Scope.OPERATE), logs("remove note"), forms_on(_annotation_form)],
)
async def remove_note(ask: DaemonClientDep, wanted: str, at: int, sent: Form) -> Response:
    """Remove a note. Its text is percent-encoded, because browsers change the line breaks in a field."""
    left = await ask(REMOVE_NOTE, RemoveNoteArguments(session=wanted, at=at, text=unquote(sent["note"])))
    return see_other(f"/sessions/{left['session']}")
