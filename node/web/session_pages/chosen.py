"""The sessions that an action applies to. Its address has IDs or ID prefixes with commas between them, or a set."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Annotated, Final
from urllib.parse import quote, unquote, urlencode

from fastapi import APIRouter, Depends, Query, Request
from fastapi.responses import Response

from node.exits import UsageError
from node.home.data_directory import Home
from node.search.selecting import catch_up_with_devices, select_sessions
from node.sessions.archive.status import sources_with_more
from node.sessions.calls import (
    ANNOTATE,
    NOTE,
    REMOVE_NOTE,
    AnnotateArguments,
    RemoveNoteArguments,
    SessionTextArguments,
)
from node.sessions.index.lookup_client import annotations_of
from node.sessions.listing import is_changeable
from node.sessions.read_home import open_for_reading, resolve_session
from node.web.accounts import Scope, Visitor
from node.web.auth import Authenticated, Form, needs, own_page
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.forms.refusals import Refusal, field_error
from node.web.forms.state import RefusedForm
from node.web.pages.i18n import translatable
from node.web.rendering import error_page, page, see_other
from node.web.request_log import NOT_LOGGED, actor_of, add_log_details, logs
from node.web.session_pages.descriptions import SessionTitle, titles_of
from node.web.session_pages.sessions import PAGE, library_selection
from node.web.session_sets import SessionSet, is_set_name, sessions_in_address
from node.web.workstation_limit import APPLIES_LIMIT, SESSIONS_IN_PATH

router: Final = APIRouter()
_ACTIONS: Final = ("label", "hold", "export", "delete")


@dataclass(frozen=True, slots=True)
class ChosenSessions:
    """The sessions, and those of them that are on legal hold."""

    titles: list[SessionTitle]
    held: list[SessionTitle]
    set_name: str = ""
    has_undecided: bool = False
    """Whether "select all" may have missed sessions."""

    @property
    def ids(self) -> list[str]:
        """The full IDs."""
        return [title.session for title in self.titles]

    @property
    def is_batch(self) -> bool:
        """Whether an export is a ZIP file with an index."""
        return len(self.titles) > 1

    @property
    def address(self) -> str:
        """The path below which the actions on these sessions are."""
        return f"/sessions/{self.set_name if self.set_name and self.is_batch else ','.join(self.ids)}"


async def _chosen(request: Request, ask: DaemonClientDep, wanted: str) -> ChosenSessions:
    names, has_undecided = sessions_in_address(request, wanted)
    action = request.url.path.rpartition("/")[2]
    is_export = action not in {"label", "hold", "delete"}
    may_be_elsewhere = len(names) > 1 if is_export else action != "delete"  # a batch names it as not exported

    def read(home: Home) -> ChosenSessions:
        with open_for_reading(home.records) as reader:
            ids = [*dict.fromkeys(resolve_session(reader, name, elsewhere=may_be_elsewhere).hex() for name in names)]
        annotations = annotations_of(home.path, ids)
        labels = [(one, annotations[one]["label"] if one in annotations else "") for one in ids]
        # A full title needs the audit trail, and only an export uses more titles than a page shows.
        shown = len(labels) if is_export else PAGE
        titles = titles_of(request, dict(labels[:shown])) | titles_of(request, dict(labels[shown:]), is_brief=True)
        held = [title for one, title in titles.items() if one in annotations and annotations[one]["holds"]]
        return ChosenSessions([*titles.values()], held, wanted if is_set_name(wanted) else "", has_undecided)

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


@router.get(
    "/selection",
    dependencies=[APPLIES_LIMIT, logs("search", once_per=lambda sent: sent.url.query if _searches(sent) else "")],
)
async def follow_selection(
    request: Request,
    ask: DaemonClientDep,
    who: Authenticated,
    session: Annotated[list[str] | None, Query()] = None,
    do: str = "",
    back: str = "",
) -> Response:
    """Lead from the checkboxes of the library or of a search to the page of an action."""
    if do not in _ACTIONS or not (session or request.query_params.get("all")):
        return _refusal(
            request, 400, translatable("No session is selected. Go back, and tick the sessions in the library.")
        )
    wanted = quote(",".join(session or ()), safe=",")
    if request.query_params.get("all"):
        chosen = await ask.run_in_thread(_all_matching, who, request.query_params, do)
        if not chosen.names:
            return _refusal(request, 404, translatable("No sessions match this filter."))
        add_log_details(request, session=" ".join(chosen.names))
        wanted = request.app.state.session_sets.keep(who, chosen)
    return see_other(f"/sessions/{wanted}/{do}?{urlencode({'back': back})}")


def _searches(request: Request) -> bool:
    return bool(request.query_params.get("all") and request.query_params.get("q"))


def _refusal(request: Request, status: int, text: str) -> Response:
    return error_page(request, status, RefusedForm("", {}, [Refusal(text)]))


def _all_matching(home: Home, who: Visitor, asked: Mapping[str, str], do: str) -> SessionSet:
    """Return the sessions on all pages of the library or of a search, as far as the action applies to them."""
    wanted = replace(
        library_selection(who, asked), words=asked.get("q", ""), kind=asked.get("kind", ""), is_local=do == "delete"
    )
    is_behind = do == "hold" and not who.is_limited and bool(catch_up_with_devices(home))
    listed = select_sessions(home, wanted)
    names = [row["session"] for row in reversed(listed.rows) if do in {"export", "delete"} or is_changeable(row)]
    return SessionSet(names, is_behind or bool(listed.undecided or sources_with_more(home, wanted)))


@router.get("/sessions/{wanted}/label", dependencies=[SESSIONS_IN_PATH, needs(Scope.OPERATE), NOT_LOGGED])
@router.get("/sessions/{wanted}/hold", dependencies=[SESSIONS_IN_PATH, needs(Scope.OPERATE), NOT_LOGGED])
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
        SESSIONS_IN_PATH,
        needs(Scope.OPERATE),
        logs("annotate", "label", "note", "hold", "release", verb_alone=True),
        forms_on(_annotation_form),
    ],
)
async def annotate(request: Request, ask: DaemonClientDep, who: Authenticated, wanted: str, sent: Form) -> Response:
    """Label sessions, place or release their legal holds, or add a note to one."""
    names = [*sessions_in_address(request, wanted).names]
    if sent["do"] == "note":
        if not sent["text"].strip():
            raise field_error("text", translatable("Type the note first."))
        await ask(NOTE, SessionTextArguments(session=wanted, text=sent["text"]))
    elif sent["do"] in {"label", "hold", "release"}:
        text = sent["text"] if sent["do"] == "label" else sent["reason"] or sent["text"]
        await ask(ANNOTATE, AnnotateArguments(sessions=names, action=sent["do"], text=text, actor=actor_of(who)))
    else:
        raise UsageError("the field `do` must be one of label, note, hold, release")
    return see_other(own_page(sent["back"], f"/sessions/{quote(names[0], safe='')}"))


@router.post(
    "/sessions/{wanted}/notes/{at}/remove",
    dependencies=[SESSIONS_IN_PATH, needs(Scope.OPERATE), logs("remove note"), forms_on(_annotation_form)],
)
async def remove_note(ask: DaemonClientDep, wanted: str, at: int, sent: Form) -> Response:
    """Remove a note. Its text is percent-encoded, because browsers change the line breaks in a field."""
    left = await ask(REMOVE_NOTE, RemoveNoteArguments(session=wanted, at=at, text=unquote(sent["note"])))
    return see_other(f"/sessions/{left['session']}")
