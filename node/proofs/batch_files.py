"""Writes a batch export to a new directory or ZIP file, with `export` for each session."""

import os
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from node.control.client import memory_file
from node.exits import UsageError, explain_os_errors
from node.files.output_files import output
from node.files.zip_stream import SizedParts
from node.home.data_directory import Home
from node.proofs.batch_export import BatchEntry, BatchExport, BatchOutcome, ExportedFile
from node.proofs.export import ExportRequest, ExportResult, export, preview_excerpt, with_possible_selection
from node.proofs.progress import StageProgress, no_progress
from node.sessions.local_fallback import NodeCaller
from pipeline import durable

_PIECE_BYTES: Final = 1 << 20


def write_batch(
    caller: NodeCaller,
    entries: Sequence[BatchEntry],
    request: ExportRequest,
    *,
    on_export: Callable[[ExportResult], None] = lambda _result: None,
    on_outcome: Callable[[BatchOutcome], None] = lambda _outcome: None,
    progress: StageProgress = no_progress,
) -> list[BatchOutcome]:
    """Export each session as `request` says, into its `out`. Blocks; raises CommandError only if no batch results.

    With `remarks`, only a page gets the bookmarks. The labels of the index come from `entries`.
    """
    out = Path(request.out)
    is_zip = out.suffix.lower() == ".zip"
    _check_unused(out, is_zip=is_zip)
    request = replace(request, remarks=request.remarks and request.page is not None)
    secrets = caller.unlock() if request.is_playable else caller.secrets
    extension = ".zip" if request.exhibit else ".html" if request.page == "embedded" else ".tar"

    def export_one(directory: Path, alike: ExportRequest, entry: BatchEntry, stem: str) -> Iterator[ExportedFile]:
        one = replace(alike, session=entry.session, out=directory / f"{stem}{extension}", may_split=True)
        one = with_possible_selection(caller.home, one)
        needs_preview = one.selection is not None and not one.accept_limits
        if needs_preview and preview_excerpt(caller.home, one, secrets=secrets).limits:
            raise UsageError("its excerpt has limits: read them by exporting it alone, or accept them with --yes")
        result = export(caller.home, one, secrets=secrets, progress=progress)
        on_export(result)
        for name in dict.fromkeys(filter(None, (result.bundle, result.page))):
            yield ExportedFile(Path(name).name, SizedParts(_read(Path(name)), os.path.getsize(name)))
            if is_zip:
                os.unlink(name)

    with _with_one_passphrase(caller.home, request) as alike, explain_os_errors(f"{out} cannot be written"):
        if is_zip:
            with output(out) as file, tempfile.TemporaryDirectory(".partial", f"{out.name}.", out.parent) as scratch:
                batch = BatchExport(entries, partial(export_one, Path(scratch), alike), on_outcome=on_outcome)
                file.writelines(batch.as_zip())
        else:
            durable.make_directory(out)
            batch = BatchExport(entries, partial(export_one, out, alike), on_outcome=on_outcome)
            _fill_directory(out, batch)
    return batch.outcomes


def _check_unused(out: Path, *, is_zip: bool) -> None:
    with explain_os_errors(f"{out} cannot be read"):
        if os.path.lexists(out) and (is_zip or not out.is_dir() or any(out.iterdir())):
            raise UsageError(f"{out} already exists: name a new directory or ZIP file; nothing was changed")


def _fill_directory(out: Path, batch: BatchExport) -> None:
    for written in batch.session_files():
        for _ in written.parts:  # the hashes are those of what the disk returns
            pass
    for name, parts in batch.index_files():
        with output(out / name) as file:
            file.writelines(parts)


def _read(path: Path) -> Iterator[bytes]:
    with path.open("rb") as file:
        yield from iter(partial(file.read, _PIECE_BYTES), b"")


@contextmanager
def _with_one_passphrase(home: Home, request: ExportRequest) -> Iterator[ExportRequest]:
    """Read the files' passphrase once, because it may come from a prompt or a pipe, and keep it in memory."""
    if not request.is_playable or request.recipients:
        yield request
        return
    from node.wallet.passphrases import new_passphrase, refuse_vault_passphrase  # slow to load

    phrase = new_passphrase(request.playable_passphrase_file, "the exported files", for_others=True)
    refuse_vault_passphrase(home, phrase)
    with memory_file(phrase + b"\n") as fd:
        os.fchmod(fd, 0o600)
        yield replace(request, playable_passphrase_file=f"/proc/self/fd/{fd}")
