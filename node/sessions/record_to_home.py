"""Recording a session into a data directory that other processes may be using, for a command, the web UI or a host."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

import trio

from consensus.ids import SessionId
from node.exits import CommandError
from node.network_spec.membership import network_in
from node.sessions.disk_space import check_space, watch_space
from node.sessions.journal_lock import recording_lock
from node.sessions.local import LocalSessions
from node.sessions.pause_control import serve_pause_requests
from node.sessions.recorder import Recorder, RecordingInput, new_session_terms
from node.sessions.spool import has_spool
from node.wallet.vault import Secrets
from pipeline.durable import replace
from pipeline.proofs.manifest import Manifest, Opening
from pipeline.proofs.policy import POLICY_FILE, policy_incidents, sign_policy
from pipeline.sealing.chunk import Bounds
from pipeline.sealing.participants import remove_session_files
from pipeline.session import SessionStorage
from pipeline.stores import Ledger

Beside = Callable[[Recorder, Opening, Path], Awaitable[None]]
"""A task that runs for as long as a session is recorded. It receives the session's journal directory."""


async def record(
    recorder: Recorder,
    subject: RecordingInput,
    local: LocalSessions,
    secrets: Secrets,
    ledger_of: Callable[[SessionId], Ledger],
    *,
    bounds: Bounds,
    begun: Callable[[SessionId], None],
    beside: Beside,
    warn: Callable[[str], None],
) -> Manifest:
    """Record until the recorder is stopped or its input ends. `lucid-node pause` works in the meantime.

    The ledger writes to the store if the caller has it open, and otherwise goes through node/sessions/recorder_api.
    Raises the errors of Recorder.record, and UnavailableError if there is no space.
    """
    agreed = new_session_terms(secrets, subject, network_in(local.network_file), recorder.now(), bounds)
    chunks = local.open_chunks_with_quota()
    if little := check_space(chunks, subject.total):
        warn(little)
    session = agreed.opening.session
    folder = local.journals.ensure(session)
    places = SessionStorage(chunks, ledger_of(session), folder)
    failures = list[Exception]()

    async def run_beside() -> None:
        try:
            await beside(recorder, agreed.opening, folder)
        except* (OSError, CommandError) as group:  # such as a read from a closed terminal: seal first, then report it
            failures.append(group)
            recorder.stop.set()

    with recording_lock(folder):
        if subject.policy is not None:
            signed = sign_policy(subject.policy, secrets.identity, agreed.opening.network)
            replace(folder / POLICY_FILE, signed)
            recorder.notes += policy_incidents(signed, agreed.opening.started)
        async with trio.open_nursery() as nursery:
            if subject.can_pause:
                nursery.start_soon(serve_pause_requests, recorder, folder)
            nursery.start_soon(run_beside)
            nursery.start_soon(watch_space, chunks, warn)
            manifest = await recorder.record(agreed, places, subject, partial(begun, session))
            nursery.cancel_scope.cancel()
        remove_session_files(folder)
    with suppress(OSError):
        folder.rmdir()
    if has_spool(folder):
        warn(
            f"this session's records are queued in {folder}: it will be listed once the node responds, "
            "or after you run `lucid-node recover`"
        )
    if failures:
        raise failures[0]
    return manifest
