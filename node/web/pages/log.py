"""The page of the administrative log."""

import codecs
import csv
import io
import json
from collections.abc import Iterable, Iterator
from typing import Annotated, Final

from fastapi import APIRouter, Query, Request
from fastapi.responses import Response

from node.admin_log.export import export_log
from node.admin_log.search import LogQuery, search_log
from node.admin_log.verification import verify_folder
from node.exits import UsageError
from node.home.data_directory import Home
from node.text.csv_files import keep_as_text
from node.text.spreadsheets import defuse_formulas
from node.web.accounts import Scope
from node.web.auth import needs
from node.web.daemon_client import DaemonClientDep
from node.web.forms.refusals import refusals_of
from node.web.forms.state import RefusedForm
from node.web.log_api import JSON_LINES
from node.web.pages.i18n import iso, translatable
from node.web.pages.log_sentences import log_lines
from node.web.rendering import download_headers, localizer_of, page
from node.web.request_log import NOT_LOGGED, logs
from node.web.session_pages.sessions import selection
from node.web.streaming import StreamedBody
from node.web.workstation_limit import APPLIES_LIMIT, visible_sessions

PAGE: Final = 50
FILTERS: Final = ("search", "session", "outcome", "from", "to")
OUTCOMES: Final = {
    "succeeded": translatable("succeeded"),
    "refused": translatable("refused"),
    "failed": translatable("failed"),
    "started": translatable("started"),
}
_CSV_BATCH: Final = 500

router: Final = APIRouter(prefix="/log", dependencies=[needs(Scope.READ_LOG)])


def _filters(request: Request) -> dict[str, str]:
    return {name: request.query_params.get(name, "").strip() for name in FILTERS}


def _query(home: Home, request: Request) -> LogQuery:
    """Return the query of the filter form. Blocks; raises UsageError."""
    asked, visible = _filters(request), visible_sessions(home, request.state.visitor)
    dates = selection(asked["from"], asked["to"], "", (), held=False)
    return LogQuery(asked["search"], asked["session"], asked["outcome"], dates.begin, dates.end, visible)


@router.get("", dependencies=[APPLIES_LIMIT, NOT_LOGGED])
async def show_log(
    request: Request, ask: DaemonClientDep, before: Annotated[int | None, Query(ge=1)] = None, verify: bool = False
) -> Response:
    """List the entries that match the filter form. With `verify`, also check the whole log."""
    asked = _filters(request)
    refused = None
    verify = verify and not request.state.visitor.is_limited  # the verdict is about all entries

    def read(home: Home) -> dict[str, object]:
        matches = search_log(home.admin_log, _query(home, request), PAGE, before)
        return {"lines": [*log_lines(request, matches["entries"])], "next": matches["next"]}

    try:
        values = await ask.run_in_thread(read)
    except UsageError as error:
        refused, values = RefusedForm("/log", asked, refusals_of(error)), {"lines": [], "next": None}
    verdict = await ask.run_in_thread(lambda home: verify_folder(home.admin_log, home.node_id)) if verify else None
    values |= {"chosen": {name: value for name, value in asked.items() if value}, "outcomes": OUTCOMES}
    return page(request, "log.html", values, refused=refused, asked=asked, is_first=before is None, verdict=verdict)


@router.get("/export.csv", dependencies=[APPLIES_LIMIT, logs("download log")])
async def download_table(request: Request, ask: DaemonClientDep) -> Response:
    """Download the entries that match the filter form, newest first, for a spreadsheet."""
    blocks = _table(request, ask.home, await ask.run_in_thread(_query, request))
    return StreamedBody(blocks, media_type="text/csv", headers=download_headers("lucid-log.csv"))


def _table(request: Request, home: Home, query: LogQuery) -> Iterator[bytes]:
    localizer = localizer_of(request)
    _ = localizer.gettext
    yield codecs.BOM_UTF8  # without it, Excel assumes a legacy encoding
    yield _rows([(_("Time"), _("Who"), _("What happened"), _("Outcome"), _("Remarks"), _("Entry"), _("Details"))])
    before = None
    while True:
        matches = search_log(home.admin_log, query, _CSV_BATCH, before)
        yield _rows(
            (
                iso(line.entry["at"]),
                keep_as_text(line.who),
                line.text(localizer),
                _(OUTCOMES.get(line.entry["outcome"], line.entry["outcome"])),
                " ".join(line.remarks),
                str(line.entry["seq"]),
                json.dumps({name: line.entry.get(name) for name in ("actor", "via", "action", "details")}),
            )
            for line in log_lines(request, matches["entries"])
        )
        if (before := matches["next"]) is None:
            return


def _rows(rows: Iterable[Iterable[str]]) -> bytes:
    """Encode rows so that a spreadsheet runs no cell as a formula, even if it splits them at semicolons or tabs."""
    text = io.StringIO()
    csv.writer(text, quoting=csv.QUOTE_ALL).writerows(map(defuse_formulas, row) for row in rows)
    return text.getvalue().encode(errors="replace")


@router.get("/export", dependencies=[logs("download log")])
async def download_log(ask: DaemonClientDep) -> Response:
    """Download the whole log as JSON Lines."""
    export = await ask.run_in_thread(lambda home: export_log(home.admin_log))
    return StreamedBody(export.blocks, media_type=JSON_LINES, headers=download_headers("lucid-log.jsonl"))
