"""The download of several sessions as one ZIP file with an index, which is streamed while it is made."""

from collections.abc import Callable, Iterable, Iterator

import trio
from fastapi import Request
from fastapi.responses import Response

from node.home.data_directory import Home
from node.proofs.batch_export import BatchEntry, BatchExport, ExportedFile, describe_batch
from node.sessions.export.file_names import export_name
from node.web.accounts import Scope
from node.web.auth import still_has_scope
from node.web.playback.routes import stream_while_allowed
from node.web.rendering import download_headers, localizer_of
from node.web.session_pages.chosen import ChosenSessions
from node.web.session_pages.descriptions import SessionTitle
from node.web.streaming import StreamedBody
from pipeline.clock import wall_ms

FileBuilder = Callable[[Home, SessionTitle], tuple[str, Iterable[bytes]]]
"""A function that returns the name and the content of one session's download. It blocks, and raises CommandError.

The name starts with the session's `export_name`, which has the title only in a batch with titles.
"""


async def download_batch(
    request: Request, chosen: ChosenSessions, build: FileBuilder, scope: Scope, *, with_titles: bool
) -> Response:
    """Stream a file for each session, for as long as the client has a scope."""
    home: Home = request.app.state.ask.home
    titles = {title.session: title for title in chosen.titles}
    entries = [BatchEntry(title.session, title.title if with_titles else "") for title in chosen.titles]

    async def build_alone(title: SessionTitle) -> tuple[str, Iterable[bytes]]:
        async with request.app.state.exporting:
            return await trio.to_thread.run_sync(build, home, title)

    def export_one(entry: BatchEntry, stem: str) -> Iterator[ExportedFile]:
        name, parts = trio.from_thread.run(build_alone, titles[entry.session])
        yield ExportedFile(stem + name.removeprefix(export_name(entry.started or 0, entry.label)), parts)

    described = await trio.to_thread.run_sync(describe_batch, home, entries)
    batch = BatchExport(described, export_one, localizer_of(request).language)
    body = stream_while_allowed(batch.as_zip(), lambda: still_has_scope(request, scope))
    headers = download_headers(export_name(wall_ms(), extension=".zip"))
    return StreamedBody(body, media_type="application/zip", headers=headers)
