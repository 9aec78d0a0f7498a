"""The page that sets up backups: it tests a destination, saves it and starts the first backup."""

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from fastapi import APIRouter, Request
from fastapi.responses import Response

from node.backup.calls import BACKUPS, BackupsArguments
from node.backup.destinations.connection import (
    create_directory,
    destination_warnings,
    open_destination,
    probe_destination,
)
from node.backup.options import effective_config
from node.control.client import memory_file
from node.exits import CommandError, UnavailableError, UsageError, reason
from node.home import disks
from node.home.data_directory import Home
from node.home.settings import Config
from node.home.settings_file import SettingsEdit, parse_setting
from node.transport_setup import open_exit_socks
from node.value_parsers import line
from node.web.auth import Authenticated, Form, check_totp
from node.web.daemon_client import DaemonClientDep
from node.web.rendering import see_other
from node.web.request_log import NOT_LOGGED, add_log_details, logs
from node.web.settings.editing import describe_changes, prepare_edit
from node.web.settings.forms import OPERATOR, form_page
from node.web.settings.sections import file_values
from pipeline import durable

router: Final = APIRouter(prefix="/settings/backups", dependencies=OPERATOR)
TEMPLATE: Final = "settings_backups.html"


def _page_values(home: Home, sent: Mapping[str, str]) -> dict[str, object]:
    file = file_values(home)
    config = effective_config(home)
    is_directory = config.backup_to.startswith("/")
    is_same_disk = is_directory and disks.is_same_disk(Path(config.backup_to), home.path)
    saved = {
        "kind": "directory" if is_directory or not config.backup_to else "bucket",
        "to": config.backup_to,
        "region": config.backup_region,
        "chunks": config.backup_chunks or not config.backup_to,
        "append_only": config.backup_append_only,
    }
    values = {name: sent.get(name, "") for name in saved} if sent else saved
    has_keys = bool(config.backup_keys_file)
    return file | {"to": config.backup_to, "values": values, "has_keys": has_keys, "is_same_disk": is_same_disk}


def _prepare(home: Home, sent: Mapping[str, str]) -> tuple[SettingsEdit, bytes]:
    """Return the edit that the form asks for, and the content of a new credentials file, if any. Raises UsageError."""
    destination = parse_setting("backup_to", sent["to"])
    is_bucket = sent["kind"] == "bucket"
    if not destination or destination.startswith("/") == is_bucket:
        raise UsageError(
            "enter the bucket's URL, such as https://HOST/BUCKET"
            if is_bucket
            else "enter the directory's full path, such as /media/disk/lucid"
        )
    changes = {"backup_to": destination, "backup_chunks": "chunks" in sent}
    keys = b""
    if is_bucket:
        changes["backup_region"] = parse_setting("backup_region", sent["region"])
        changes["backup_append_only"] = "append_only" in sent
        access, secret = line(sent["access"]), line(sent["secret"])
        if access or secret or not home.config().backup_keys_file:
            if not re.fullmatch("[!-~]+", access) or not secret:
                raise UsageError("a bucket requires credentials: copy both its access key and its secret key")
            keys = json.dumps({"access_key": access, "secret_key": secret}).encode()
            changes["backup_keys_file"] = str(home.backup_keys)
    return prepare_edit(home, changes, sent["version"]), keys


def _test_and_save(home: Home, edit: SettingsEdit, keys: bytes) -> None:
    """Save a destination if it works. Until then, the previous credentials stay in place. Blocks."""
    config = edit.config
    if config.backup_to.startswith("/"):
        create_directory(Path(config.backup_to))
    with memory_file(keys) as fd:
        _test(home, replace(config, backup_keys_file=f"/proc/self/fd/{fd}") if keys else config)
    if not keys:
        edit.save()
        return
    try:
        previous = home.backup_keys.read_bytes() if home.backup_keys.exists() else None
        durable.replace(home.backup_keys, keys)
        try:
            edit.save()
        except CommandError:
            if previous is not None:  # the settings still name the previous bucket
                durable.replace(home.backup_keys, previous)
            raise
    except OSError as error:
        raise UnavailableError(f"{home.backup_keys} cannot be written: {reason(error)}") from error


def _test(home: Home, config: Config) -> list[str]:
    """Check that a destination can hold backups, and return warnings about it. Blocks; raises CommandError."""
    with open_destination(config, lambda: open_exit_socks(home, config, lambda _progress: None)) as store:
        probe_destination(store, append_only=config.backup_append_only)
        return destination_warnings(store, home.path)


@router.get("", dependencies=[NOT_LOGGED])
async def show_backup_settings(request: Request, ask: DaemonClientDep) -> Response:
    """Show the forms for a directory and for a bucket."""
    return form_page(request, TEMPLATE, tested=None, **await ask.run_in_thread(_page_values, {}))


@router.post("", dependencies=[logs("set up backups")])
async def set_up_backups(request: Request, ask: DaemonClientDep, who: Authenticated, sent: Form) -> Response:
    """Test and save a destination, and start a backup to it."""
    try:
        edit, keys = await ask.run_in_thread(_prepare, sent)
        add_log_details(request, changed=describe_changes({"backup_to": edit.config.backup_to}))
        await check_totp(request, who, sent)
        await ask.run_in_thread(_test_and_save, edit, keys)
    except CommandError as error:
        return form_page(request, TEMPLATE, error, tested=None, **await ask.run_in_thread(_page_values, sent))
    with suppress(UsageError):  # a standalone node must restart to run tor, which the next page offers
        await ask(BACKUPS, BackupsArguments(do="backup"))
    return see_other("/backups")


@router.post("/test", dependencies=[logs("test backup destination")])
async def test_backup_destination(request: Request, ask: DaemonClientDep) -> Response:
    """Test the saved destination."""
    values = await ask.run_in_thread(_page_values, {})
    config = await ask.run_in_thread(Home.config)
    try:
        warnings = await ask.run_in_thread(_test, config)
    except CommandError as error:
        return form_page(request, TEMPLATE, error, tested=None, **values)
    return form_page(request, TEMPLATE, tested=warnings, **values)
