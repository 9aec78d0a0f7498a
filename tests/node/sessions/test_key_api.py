"""Key export over the control socket: access to the socket is not enough without the vault passphrase."""

from base64 import b64decode
from pathlib import Path
from types import SimpleNamespace

import pytest

from node.exits import UnavailableError, UsageError
from node.home.data_directory import Home
from node.sessions.keys.key_api import KeyApi
from node.wallet.vault import Secrets, open_vault, seal_vault
from tests.node.control.declared import checked_call, control_of

HELD = Secrets(b"i" * 32, b"a" * 32, (b"m" * 32,))


async def test_export_requires_the_vault_passphrase(tmp_path: Path) -> None:
    home = Home(tmp_path)
    home.vault.write_bytes(seal_vault(HELD, b"of the vault"))
    keeping = KeyApi(SimpleNamespace(home=home, secrets=HELD), lambda _made: None)

    async def exported(**more: str) -> Secrets:
        args = {"passphrase": "of the export", "again": "of the export", **more}
        return open_vault(
            b64decode((await checked_call(control_of(keeping), "export_keys", args))["export"]), b"of the export"
        )

    assert (await exported(vault="of the vault")).masters == HELD.masters
    with pytest.raises(UnavailableError, match="passphrase"):
        await exported(vault="of the export")
    with pytest.raises(UsageError, match="vault"):
        await exported()
