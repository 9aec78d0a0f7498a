"""Serves the manual at /manual, to anyone who reaches the web UI: those who cannot sign in need it too."""

import re
from html import escape
from typing import Final

import trio
from starlette.exceptions import HTTPException
from starlette.responses import HTMLResponse, RedirectResponse, Response
from starlette.staticfiles import StaticFiles
from starlette.types import Scope

from node.manual import location
from node.manual.sections import START, section_of_finding, section_of_page

PATH: Final = "/manual"
_MARKDOWN_PAGE: Final = re.compile(r"(docs(?:/[\w-]+)+)\.html")
_HEADING: Final = re.compile(r"^#+ (.+)$", re.MULTILINE)
_UNBUILT: Final = """\
<!doctype html>
<html lang="en"><meta charset="utf-8"><title>Lucid manual</title><link rel="stylesheet" href="/static/style.css">
<main class="narrow"><p class="notice">This is the manual's Markdown. Run <code>./lucid docs</code> in the checkout to
get pages with links and a search.</p><pre>{text}</pre></main></html>
"""


def page_link(path: str) -> str:
    """Return the link from a page of the web UI to its section."""
    return f"{PATH}/{location.page_of(section_of_page(path))}"


def finding_link(code: str) -> str | None:
    """Return the link to the section that solves a finding, or None if it is no finding of this release."""
    section = section_of_finding(code)
    return None if section is None else f"{PATH}/{location.page_of(section)}"


class ManualFiles(StaticFiles):
    """The built pages, or until a checkout has them, its Markdown."""

    async def get_response(self, path: str, scope: Scope) -> Response:
        if path == ".":
            return RedirectResponse(f"{PATH}/{location.page_of(START)}")
        if (folder := location.built_manual()) is None:
            return HTMLResponse(await trio.to_thread.run_sync(_show_markdown, path))
        self.all_directories = [folder]  # a checkout may have been built since the start
        response = await super().get_response(path, scope)
        response.headers["cache-control"] = "no-cache"
        return response


def _show_markdown(path: str) -> str:
    """Return a page's Markdown as it is, with the anchors that its headings have once it is built."""
    name = _MARKDOWN_PAGE.fullmatch(path)
    if name is None or not (file := location.CHECKOUT / f"{name[1]}.md").exists():
        raise HTTPException(404)
    text = escape(file.read_text(encoding="utf-8"), quote=False)
    return _UNBUILT.format(text=_HEADING.sub(lambda line: f'<b id="{_anchor(line[1])}">{line[0]}</b>', text))


def _anchor(heading: str) -> str:
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")
