"""The restore page of a running node: it lists backups, adds their sessions to the library, and ends a trial."""

from dataclasses import replace
from typing import Final

import trio
from fastapi import APIRouter, Request
from fastapi.responses import Response

from node.backup.restores.add_sessions import AddedSessions, add_sessions
from node.backup.restores.trial import replace_original, withheld_deletions
from node.backup_destinations.registry import read_access, remember_destination
from node.home.data_directory import Home
from node.home.trial_restore import is_unconfirmed
from node.sessions.local import LocalSessions
from node.wallet.passphrases import open_typed, vault_bytes
from node.wallet.vault import Secrets
from node.web.auth import OPERATOR, Authenticated, Form, check_totp_if_remote, may_be_remote
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.folders import restore_picker
from node.web.forms.refusals import refusals_of
from node.web.rendering import page, see_other
from node.web.request_log import NOT_LOGGED, logs
from node.web.setup.restoring import BackupTask, RestoreSource

PAGE: Final = "/backups/restore"
router: Final = APIRouter(prefix=PAGE, dependencies=[*OPERATOR, forms_on(PAGE)])


class AdditionAttempt(BackupTask):
    """One attempt to list the backups, or to add the sessions of one. The keys are dropped when it ends."""

    def __init__(self, home: Home, source: RestoreSource, secrets: Secrets) -> None:
        self._secrets: Secrets | None = secrets
        self.node = secrets.identity.public.hex()
        self.result: AddedSessions | None = None
        super().__init__(home, source)

    def _work(self) -> None:
        home, source, secrets = self._home, self.source, self._secrets
        self._secrets = None
        self.source = replace(source, passphrase="", credentials=b"", key_export=b"")
        assert secrets is not None
        if source.lists_only:
            self.backups = source.list_backups(home, secrets)
            return
        with source.open(home) as (config, store):
            access = read_access(home.backups, store.title)
            append_only = config.backup_append_only or access.get("backup_append_only", False)
            self.result = add_sessions(home, secrets, store, self._advance, append_only=append_only)
            if not access:
                remember_destination(home.backups, store.title, replace(config, backup_keys_file=""))


def _values(home: Home, folder: str | None) -> dict[str, object]:
    trial = {
        "is_unconfirmed": is_unconfirmed(home.backups),
        "withheld": len(withheld_deletions(LocalSessions.of(home))),
    }
    return {**restore_picker(folder), **trial}


@router.get("", dependencies=[NOT_LOGGED])
async def show_restore(request: Request, ask: DaemonClientDep, folder: str | None = None) -> Response:
    """Show the forms and, once, the outcome of the last attempt. While that runs, the page reloads."""
    attempt: AdditionAttempt | None = request.app.state.addition
    if attempt is not None and not await trio.to_thread.run_sync(attempt.wait):
        answer = page(request, "restore.html", attempt=attempt, is_running=True)
        answer.headers["refresh"] = "0"
        return answer
    if request.app.state.addition is attempt:
        request.app.state.addition = None
    values = await ask.run_in_thread(_values, folder)
    values["failures"] = refusals_of(attempt.failure) if attempt and attempt.failure else ()
    return page(request, "restore.html", values, attempt=attempt, is_running=False, needs_code=may_be_remote(request))


@router.post("", dependencies=[logs("open backup", "list", "add")])
async def start_adding(request: Request, ask: DaemonClientDep, who: Authenticated, sent: Form) -> Response:
    """List the backups, or start adding sessions. Both need the vault's passphrase."""
    source = RestoreSource.from_form(sent, needs_passphrase=False)
    await check_totp_if_remote(request)
    with request.app.state.attempts.guess(f"restore {who.name}"):
        _, secrets = await ask.run_in_thread(lambda home: open_typed(vault_bytes(home), source.passphrase))
    running: AdditionAttempt | None = request.app.state.addition
    if running is None or not running.thread.is_alive():
        request.app.state.addition = AdditionAttempt(ask.home, source, secrets)
    return see_other(PAGE)


@router.post("/replace", dependencies=[logs("backup replace-original")])
async def end_trial(request: Request, ask: DaemonClientDep) -> Response:
    """Let this restored data directory replace its original."""
    await check_totp_if_remote(request)
    await trio.to_thread.run_sync(replace_original, ask.home.backups)
    return see_other("/backups")
