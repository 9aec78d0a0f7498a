"""The keys page: public keys, passphrase, key export, restore test and rotation."""

import os
import time
from base64 import b64decode
from typing import Final

import trio
from fastapi import APIRouter, Depends, Request
from fastapi.responses import Response

from node.control.client import ask
from node.exits import CommandError
from node.health import check_home as at_home
from node.health.calls import STATUS
from node.health.key_stakes import describe_stakes, view_stakes
from node.home.data_directory import Home
from node.jobs.start_at_login import has_service, unlock_at_login
from node.payouts.multisig.treasury_view import read_view
from node.sessions.devices.client import devices_to_reconnect
from node.sessions.keys.key_calls import (
    CHANGE_PASSPHRASE,
    DRILL_KEYS,
    EXPORT_KEYS,
    ROTATE_KEYS,
    ChangePassphraseArguments,
    DrillKeysArguments,
    ExportKeysArguments,
    RotateKeysArguments,
)
from node.sessions.keys.key_restore_test import FAULTS_MAX, load_key_test
from node.wallet.keyring import forget_passphrase, is_remembered
from node.wallet.passphrases import open_typed, validate_new_passphrase, vault_bytes
from node.web.accounts import Scope
from node.web.auth import Form, needs
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.login import PASSPHRASE_CHECKS
from node.web.owner_check import requires_owner
from node.web.rendering import download_headers, page, restart_page, see_other
from node.web.request_log import logs
from pipeline.proofs.fingerprint import fingerprint

router: Final = APIRouter(dependencies=[forms_on("/keys")])


def keys(home: Home) -> dict[str, object]:
    """Return the public keys and the problems that `doctor` finds with them, without opening the vault. Blocks."""
    status = ask(home.path, STATUS)
    return {
        "node": status["node"],
        "fingerprint": fingerprint(bytes.fromhex(status["node"])),
        "account": status["account"],
        "drill": load_key_test(home.drill),
        "faults_max": FAULTS_MAX,
        "findings": [*at_home.vault(home), *at_home.check_restore_test(home)],
        "services": _services(home),
        "is_remembered": is_remembered(home),
        "devices": _paired_devices(home),
        "stakes": [] if (view := read_view(home)) is None else describe_stakes([*view_stakes(view)]),
    }


def _paired_devices(home: Home) -> list[str]:
    try:
        return devices_to_reconnect(home)
    except CommandError:  # the keys must stay within reach while the session index is not
        return []


def _services(home: Home) -> list[str]:
    """Return the commands that have stored the passphrase for a service. Only root can repeat them."""
    in_use = {"service install": has_service(home), "access on": os.path.exists(home.access_on)}
    return [f"sudo lucid-node {command}" for command, is_used in in_use.items() if is_used]


async def _check_repeated_passphrase(sent: Form) -> None:
    """Compare the two passphrases before the TOTP code is checked, because checking uses the code up."""
    validate_new_passphrase(sent["passphrase"], sent["again"])


@router.post(
    "/keys/export",
    dependencies=[
        needs(Scope.OPERATE),
        needs(Scope.WATCH),
        Depends(_check_repeated_passphrase),
        requires_owner,
        logs("export keys"),
    ],
)
async def export_keys(ask: DaemonClientDep, sent: Form) -> Response:
    """Download the keys, encrypted with the given passphrase. They can decrypt every recording."""
    made = await ask(
        EXPORT_KEYS, ExportKeysArguments(vault=sent["vault"], passphrase=sent["passphrase"], again=sent["again"])
    )
    mark = "-without-voting-keys" if made["lacks"] else ""  # a download has no page for the warning
    name = f"lucid-keys-{time.strftime('%Y-%m-%d')}{mark}.backup"
    headers = download_headers(name)
    return Response(b64decode(made["export"]), media_type="application/octet-stream", headers=headers)


@router.post(
    "/keys/passphrase",
    dependencies=[
        needs(Scope.OPERATE),
        needs(Scope.WATCH),
        Depends(_check_repeated_passphrase),
        requires_owner,
        logs("keys change-passphrase"),
    ],
)
async def change_vault_passphrase(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Change the passphrase of the keys, and show which backups it opens."""
    asked = ChangePassphraseArguments(vault=sent["vault"], passphrase=sent["passphrase"], again=sent["again"])
    change = await ask(CHANGE_PASSPHRASE, asked)
    return page(request, "keys.html", await ask.run_in_thread(keys), change=change, path="/keys")


@router.post("/keys/remember", dependencies=[needs(Scope.OPERATE), needs(Scope.WATCH), logs("remember passphrase")])
async def remember_vault_passphrase(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Start the node at each login, and let the desktop's keyring unlock it."""
    home = ask.home
    with request.app.state.attempts.guess("vault passphrase"):
        await trio.to_thread.run_sync(
            lambda: unlock_at_login(home, open_typed(vault_bytes(home), sent["vault"])[0]), limiter=PASSPHRASE_CHECKS
        )
    return see_other("/keys#keyring")


@router.post("/keys/forget", dependencies=[needs(Scope.OPERATE), logs("forget passphrase")])
async def forget_vault_passphrase(ask: DaemonClientDep) -> Response:
    """Ask for the passphrase at each login again."""
    await ask.run_in_thread(forget_passphrase)
    return see_other("/keys#keyring")


@router.post("/keys/drill", dependencies=[needs(Scope.OPERATE), logs("check keys")])
async def check_keys(ask: DaemonClientDep, sent: Form) -> Response:
    """Test a key export against this node's recordings. Only the result is stored."""
    await ask.with_file(
        sent["export"].encode("latin-1"), DRILL_KEYS, DrillKeysArguments(name="uploaded", passphrase=sent["passphrase"])
    )
    return see_other("/keys#drill")


@router.post("/keys/rotate", dependencies=[needs(Scope.OPERATE), requires_owner, logs("rotate keys")])
async def rotate_keys(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Rotate the master key or the account key, given the vault's passphrase."""
    phrase = sent["vault"] or sent["passphrase"]  # the field's released name
    await ask(ROTATE_KEYS, RotateKeysArguments(passphrase=phrase, account=sent["what"] == "account"))
    return restart_page(request, "/keys")
