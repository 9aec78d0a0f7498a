"""The forms that edit config.toml, which are generated from node/home/settings.py and the groups."""

from collections.abc import Mapping
from typing import Final

from fastapi import APIRouter, Request
from fastapi.responses import Response

from node.backup.options import effective_config
from node.home.data_directory import Home, notify_socket
from node.home.setting_spec import TextFormat
from node.home.settings import READ_AT_EACH_USE, SETTINGS, Config
from node.home.settings_file import is_editable, settings_version
from node.web.accounts import Scope, Visitor
from node.web.auth import OPERATOR, Authenticated, Form, requires_login
from node.web.daemon_client import DaemonClient, DaemonClientDep
from node.web.errors import forms_on
from node.web.owner_check import check_owner
from node.web.rendering import page, see_other
from node.web.request_log import NOT_LOGGED, add_log_details, logs
from node.web.settings.editing import HARMLESS, LOCKED, SECRET, changes_in, describe_changes, prepare_edit
from node.web.settings.groups import ADVANCED, CAUTIONS, CHOICES, GENERAL, GROUPS, HINTS, group_of

router: Final = APIRouter()


def file_values(home: Home) -> dict[str, object]:
    """Return what every form that edits config.toml needs to know about the file. Call this before reading it."""
    return {
        "file": str(home.settings),
        "version": settings_version(home),
        "is_editable": is_editable(home),
        "is_service": notify_socket() is not None,
    }


def group_forms(home: Home, address: str) -> dict[str, object]:
    """Return the fields of the groups on one page. Blocks."""
    values = file_values(home)
    config = effective_config(home)
    has_network = home.network.exists()
    groups = {
        name: {"title": group.title, "fields": [_field(key, config) for key in group.keys]}
        for name, group in GROUPS.items()
        if group.page == address and (has_network or not group.needs_network)
    }
    return values | {"groups": groups}


def _field(key: str, config: Config) -> dict[str, object]:
    spec = SETTINGS[key]
    saved = getattr(config, key)
    choices = spec.accepts.choices if isinstance(spec.accepts, TextFormat) else ()
    return {
        "key": key,
        "spec": spec,
        "label": SETTINGS[key].label,
        "hint": HINTS.get(key, ""),
        "caution": CAUTIONS.get(key, ""),
        "value": "" if key in SECRET else saved,
        "choices": CHOICES.get(key) or dict(zip(choices, choices, strict=True)),
        "is_changed": saved != spec.default,
        "is_secret": key in SECRET,
        "is_locked": key in LOCKED,
        "needs_code": key not in HARMLESS,
        "needs_restart": key not in READ_AT_EACH_USE,
    }


async def save_section(request: Request, ask: DaemonClient, who: Visitor, sent: dict[str, str]) -> None:
    """Save a group's form. Raises CommandError."""
    changes = await ask.run_in_thread(changes_in, sent["section"], sent)
    add_log_details(request, changed=describe_changes(changes))
    edit = await ask.run_in_thread(prepare_edit, changes, sent["version"])
    if not changes.keys() <= HARMLESS:
        await check_owner(request, who, sent)
    if changes:
        await ask.run_in_thread(lambda _home: edit.save())


@router.get(GENERAL, dependencies=[requires_login, NOT_LOGGED])
@router.get(ADVANCED, dependencies=[requires_login, NOT_LOGGED])
async def show_settings(request: Request, ask: DaemonClientDep, who: Authenticated, saved: str = "") -> Response:
    """Show the common or the advanced settings to an operator, and their own account to anyone else."""
    if Scope.OPERATE not in who.scopes:
        return see_other("/settings/account")
    return page(request, "settings.html", await ask.run_in_thread(group_forms, request.url.path), saved=saved)


def _page_of(_request: Request, sent: Mapping[str, str]) -> str:
    return GENERAL if (group := group_of(sent["section"])) is None else group.page


@router.post(GENERAL, dependencies=[*OPERATOR, logs("change settings"), forms_on(_page_of)])
async def change_settings(request: Request, ask: DaemonClientDep, who: Authenticated, sent: Form) -> Response:
    """Save one group of settings."""
    await save_section(request, ask, who, sent)
    return see_other(f"{_page_of(request, sent)}?saved={sent['section']}#{sent['section']}")
