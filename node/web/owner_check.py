"""The vault's passphrase as the confirmation of an owner who has no account.

A login alone does not prove who is at the browser: a guest on a shared desktop can open the launcher too.
"""

from typing import Final

import trio
from fastapi import Depends, Request

from node.exits import CheckFailedError, ErrorId
from node.home.data_directory import Home
from node.wallet.passphrases import open_typed, vault_bytes
from node.wallet.vault import WrongPassphraseError
from node.web.accounts import Visitor
from node.web.auth import Authenticated, Form, check_totp, confirms_with_passphrase
from node.web.login import PASSPHRASE_CHECKS


async def check_owner(request: Request, who: Authenticated, sent: Form) -> None:
    """Require the form's TOTP code, or the vault's passphrase where that stands in for it. Raises CommandError."""
    if confirms_with_passphrase(request, who):
        await _check_passphrase(request, sent["vault"])
    else:
        await check_totp(request, who, sent)


requires_owner: Final = Depends(check_owner)
"""The dependency of routes that an owner without an account needs too."""


async def check_launcher(request: Request, who: Visitor, sent: Form) -> None:
    """Require the vault's passphrase, if it has one, from the launcher's login. Raises CommandError.

    This guards what a link from `web link` may do unconfirmed, because creating that link already takes a shell.
    """
    if who.is_launcher:
        await _check_passphrase(request, sent["vault"])


async def _check_passphrase(request: Request, typed: str) -> None:
    home: Home = request.app.state.ask.home
    try:
        with request.app.state.attempts.guess("vault passphrase"):  # no account's name has a space
            await trio.to_thread.run_sync(lambda: open_typed(vault_bytes(home), typed), limiter=PASSPHRASE_CHECKS)
    except WrongPassphraseError:
        raise CheckFailedError(
            "this passphrase is wrong: enter the one that unlocks Lucid", ErrorId.PASSPHRASE_WRONG
        ) from None
