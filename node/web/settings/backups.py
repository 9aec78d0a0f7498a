"""The forms that add, test, rename and retire backup destinations, and that start Lucid at login."""

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import trio
from blake3 import blake3
from fastapi import APIRouter, Request
from fastapi.responses import Response

from node.backup.calls import BACKUPS, BackupsArguments
from node.backup_destinations.connection import create_directory, probe_destination
from node.backup_destinations.destination import is_bucket, location_of
from node.backup_destinations.manage import NAME_MAX, add_destination, rename_destination, retire_destination
from node.backup_destinations.registry import key_at, read_access
from node.backup_destinations.settings import connected_destinations, known_destinations, open_known
from node.control.client import memory_file
from node.exits import CommandError, ErrorId, UnavailableError, UsageError, explain_os_errors
from node.home.data_directory import Home
from node.home.settings import Config
from node.home.settings_file import SettingsEdit
from node.jobs.start_at_login import disable_login_start, enable_login_start, unlock_at_login
from node.text.value_parsers import line
from node.wallet.passphrases import open_typed, vault_bytes
from node.web.auth import OPERATOR, Authenticated, Form, confirms_with_passphrase
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.folders import disk_label, picked_folder
from node.web.forms.refusals import about_field, field_error
from node.web.login import PASSPHRASE_CHECKS
from node.web.owner_check import check_owner, requires_owner
from node.web.pages.i18n import translatable
from node.web.rendering import see_other
from node.web.request_log import NOT_LOGGED, add_log_details, logs
from node.web.settings.editing import describe_changes, prepare_edit, read_setting
from pipeline import durable

router: Final = APIRouter(prefix="/settings/backups", dependencies=[*OPERATOR, forms_on("/backups")])


def read_bucket(sent: Mapping[str, str], *, has_keys: bool = False) -> tuple[dict[str, Any], bytes]:
    """Return the settings for a form's bucket, and the content of a new credentials file, if any. Raises FieldError."""
    if not line(sent["to"]).lower().startswith(("http://", "https://")):
        raise field_error("to", translatable("Enter the bucket's URL, such as https://HOST/BUCKET."))
    changes = {"backup_to": read_setting("backup_to", sent["to"], "to")}
    changes["backup_region"] = read_setting("backup_region", sent["region"], "region")
    access, secret = line(sent["access"]), line(sent["secret"])
    if has_keys and not (access or secret):
        return changes, b""
    if not re.fullmatch("[!-~]+", access) or not secret:
        raise field_error(
            "secret" if access else "access", translatable("Copy both the access key and the secret key.")
        )
    return changes, json.dumps({"access_key": access, "secret_key": secret}).encode()


def _prepare(home: Home, sent: Mapping[str, str]) -> tuple[Config, SettingsEdit, bytes]:
    """Return the destination's settings, the edit of those that all share, and new credentials. Raises UsageError."""
    config = home.config()
    if sent["kind"] == "bucket":
        saved = read_access(home.backups, line(sent["to"])).get("backup_keys_file") or config.backup_keys_file
        changes, keys = read_bucket(sent, has_keys=bool(saved))
        changes["backup_keys_file"] = str(_credentials_file(home, changes["backup_to"])) if keys else saved
        changes["backup_append_only"] = "append_only" in sent
    else:
        changes, keys = {"backup_to": read_setting("backup_to", str(picked_folder(sent)), "to")}, b""
        changes["backup_append_only"] = config.backup_append_only and not is_bucket(config.backup_to)
    shared = prepare_edit(home, {"backup_chunks": "chunks" in sent}, sent["version"])
    return prepare_edit(home, changes, sent["version"]).config, shared, keys


def _credentials_file(home: Home, url: str) -> Path:
    """Return a file for a bucket's credentials on which no other bucket depends."""
    taken = {
        Path(each.config.backup_keys_file).resolve()
        for each in known_destinations(home)
        if each.destination.is_bucket and not each.destination.is_at(url)
    }
    file = home.backup_keys
    while file.resolve() in taken:
        digest = blake3(f"{file.name} {location_of(url)}".encode()).hexdigest(length=8)
        file = home.backups / f"bucket-{digest}.keys"
    return file


def _name(home: Home, sent: Mapping[str, str]) -> str:
    """Return the typed name, or else the label of a new disk from the list, unless that is taken. Blocks."""
    if (typed := sent["name"].strip()) or not sent["place"] or key_at(home.backups, sent["place"]):
        return typed
    label = " ".join(disk_label(Path(sent["place"]))[:NAME_MAX].split())
    return "" if label.casefold() in {each.destination.name.casefold() for each in known_destinations(home)} else label


def _test_and_add(home: Home, config: Config, shared: SettingsEdit, keys: bytes, name: str) -> None:
    """Add a destination if it works. Until then, the previous credentials stay in place. Blocks."""
    if not is_bucket(config.backup_to):
        create_directory(Path(config.backup_to))
    with memory_file(keys) as fd:
        tried = replace(config, backup_keys_file=f"/proc/self/fd/{fd}") if keys else config
        with open_known(home, tried) as store:
            probe_destination(store, append_only=config.backup_append_only)
            with _saving_credentials(Path(config.backup_keys_file), keys) if keys else nullcontext():
                shared.save()
                add_destination(home, config, store, name)


@contextmanager
def _saving_credentials(file: Path, keys: bytes) -> Iterator[None]:
    """Write credentials, and undo that if the block fails."""
    with explain_os_errors(f"{file} cannot be written"):
        previous = file.read_bytes() if file.exists() else None
        file.parent.mkdir(mode=0o700, exist_ok=True)
        durable.replace(file, keys)
        try:
            yield
        except CommandError:
            if previous is None:
                file.unlink()
            else:
                durable.replace(file, previous)
            raise


def _test_connected(home: Home) -> None:
    """Check that the connected destinations can hold backups. Blocks; raises CommandError."""
    if not (connected := connected_destinations(home)):
        raise UnavailableError("no backup disk is connected: connect one", ErrorId.DIRECTORY_MISSING)
    for config in connected:
        with open_known(home, config) as store:
            probe_destination(store, append_only=config.backup_append_only)


@router.get("", dependencies=[NOT_LOGGED])
async def show_backup_settings() -> Response:
    """Lead to the page that has the form."""
    return see_other("/backups")


@router.post("", dependencies=[logs("set up backups")])
async def set_up_backups(request: Request, ask: DaemonClientDep, who: Authenticated, sent: Form) -> Response:
    """Test and add a destination, and start a backup to it."""
    config, shared, keys = await ask.run_in_thread(_prepare, sent)
    add_log_details(request, changed=describe_changes({"backup_to": config.backup_to}))
    await check_owner(request, who, sent)
    await ask.run_in_thread(_test_and_add, config, shared, keys, await ask.run_in_thread(_name, sent))
    with suppress(UsageError):  # a standalone node must restart to run tor, which the next page offers
        await ask(BACKUPS, BackupsArguments(do="backup"))
    if "at_login" in sent:
        await ask.run_in_thread(enable_login_start)
    if "remember" in sent and confirms_with_passphrase(request, who):
        add_log_details(request, remember="true")
        await trio.to_thread.run_sync(
            lambda: unlock_at_login(ask.home, open_typed(vault_bytes(ask.home), sent["vault"])[0]),
            limiter=PASSPHRASE_CHECKS,
        )
    return see_other("/backups")


@router.post("/test", dependencies=[logs("test backup destination")])
async def test_backup_destination(ask: DaemonClientDep) -> Response:
    """Test the connected destinations."""
    await ask.run_in_thread(_test_connected)
    return see_other("/backups?saved=tested")


@router.post("/rename", dependencies=[logs("backup rename")])
async def rename_backup_destination(ask: DaemonClientDep, sent: Form) -> Response:
    """Rename a destination."""
    with about_field("name"):
        await ask.run_in_thread(rename_destination, sent["destination"], sent["name"])
    return see_other("/backups")


@router.post("/retire", dependencies=[requires_owner, logs("backup retire")])
async def retire_backup_destination(ask: DaemonClientDep, sent: Form) -> Response:
    """Stop using a destination, or forget one that no longer exists."""
    await ask.run_in_thread(lambda home: retire_destination(home, sent["name"], destroyed="destroyed" in sent))
    return see_other("/backups")


@router.post("/login", dependencies=[logs("start at login", "on", "off")])
async def change_login_start(ask: DaemonClientDep, sent: Form) -> Response:
    """Turn the start at login on or off."""
    if sent["do"] not in {"on", "off"}:
        raise UsageError("the field `do` must be on or off")
    await ask.run_in_thread(enable_login_start if sent["do"] == "on" else disable_login_start)
    return see_other("/backups")
