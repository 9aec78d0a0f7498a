"""The forms for the sections of config.toml, which are generated from the declarations in node/home/settings.py."""

from collections.abc import Mapping
from typing import Final

from fastapi import APIRouter, Request
from fastapi.responses import Response

from node.backup.options import effective_config
from node.exits import CommandError
from node.home.data_directory import Home, notify_socket
from node.home.settings import READ_AT_EACH_USE, SECTIONS, SETTINGS, Config, TextFormat
from node.home.settings_file import is_editable, settings_version
from node.web.accounts import Scope, Visitor
from node.web.auth import Authenticated, Form, check_totp, requires_login
from node.web.daemon_client import DaemonClient, DaemonClientDep
from node.web.rendering import see_other
from node.web.request_log import NOT_LOGGED, add_log_details, logs
from node.web.settings.editing import HARMLESS, LOCKED, SECRET, changes_in, describe_changes, prepare_edit
from node.web.settings.forms import OPERATOR, form_page

router: Final = APIRouter()


def file_values(home: Home) -> dict[str, object]:
    """Return what every form that edits config.toml needs to know about the file. Call this before reading it."""
    return {
        "file": str(home.settings),
        "version": settings_version(home),
        "is_editable": is_editable(home),
        "is_service": notify_socket() is not None,
    }


def section_forms(home: Home, sent: Mapping[str, str]) -> dict[str, object]:
    """Return the fields of every section. A refused form keeps its values, unless the file has changed. Blocks."""
    values = file_values(home)
    config = effective_config(home)
    kept = sent.get("section") if sent.get("version") == values["version"] else None
    sections = {
        section: [_field(key, config, sent if section == kept else None) for key in keys.values()]
        for section, keys in SECTIONS.items()
    }
    return values | {"sections": sections}


def _field(key: str, config: Config, sent: Mapping[str, str] | None) -> dict[str, object]:
    spec = SETTINGS[key]
    saved = getattr(config, key)
    value = saved
    if sent is not None:
        value = key in sent if isinstance(saved, bool) else sent.get(key, saved)
    return {
        "key": key,
        "spec": spec,
        "value": "" if key in SECRET else value,
        "choices": spec.accepts.choices if isinstance(spec.accepts, TextFormat) else (),
        "is_changed": saved != spec.default,
        "is_secret": key in SECRET,
        "is_locked": key in LOCKED,
        "needs_code": key not in HARMLESS,
        "needs_restart": key not in READ_AT_EACH_USE,
    }


async def save_section(request: Request, ask: DaemonClient, who: Visitor, sent: dict[str, str]) -> None:
    """Save a section's form. Raises CommandError."""
    changes = await ask.run_in_thread(changes_in, sent["section"], sent)
    add_log_details(request, changed=describe_changes(changes))
    edit = await ask.run_in_thread(prepare_edit, changes, sent["version"])
    if not changes.keys() <= HARMLESS:
        await check_totp(request, who, sent)
    if changes:
        await ask.run_in_thread(lambda _home: edit.save())


@router.get("/settings", dependencies=[requires_login, NOT_LOGGED])
async def show_settings(request: Request, ask: DaemonClientDep, who: Authenticated, saved: str = "") -> Response:
    """Show every setting to an operator, and their own account to anyone else."""
    if Scope.OPERATE not in who.scopes:
        return see_other("/settings/account")
    return form_page(request, "settings.html", saved=saved, opened=saved, **await ask.run_in_thread(section_forms, {}))


@router.post("/settings", dependencies=[*OPERATOR, logs("change settings")])
async def change_settings(request: Request, ask: DaemonClientDep, who: Authenticated, sent: Form) -> Response:
    """Save one section of config.toml."""
    try:
        await save_section(request, ask, who, sent)
    except CommandError as error:
        values = await ask.run_in_thread(section_forms, sent)
        return form_page(request, "settings.html", error, saved="", opened=sent["section"], **values)
    return see_other(f"/settings?saved={sent['section']}")
