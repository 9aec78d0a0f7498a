"""The vault's passphrase as the confirmation of an owner who has no account.

A login alone does not prove who is at the browser: a guest on a shared desktop can open the launcher too.
"""

from contextlib import suppress

import trio
from fastapi import Request

from node.exits import CheckFailedError, CommandError, ErrorId
from node.home.data_directory import Home
from node.wallet.passphrases import open_typed, vault_bytes
from node.wallet.vault import WrongPassphraseError, needs_passphrase
from node.web.accounts import Visitor
from node.web.auth import Authenticated, Form, check_totp, may_be_remote
from node.web.login import PASSPHRASE_CHECKS


def confirms_with_passphrase(request: Request, who: Visitor) -> bool:
    """Return whether the vault's passphrase stands in for a TOTP code: for a local login without an account."""
    if who.name or not who.csrf or may_be_remote(request):
        return False
    with suppress(CommandError):  # an unusable vault confirms nothing, and `doctor` names it
        return needs_passphrase(vault_bytes(request.app.state.ask.home))
    return False


async def check_owner(request: Request, who: Authenticated, sent: Form) -> None:
    """Require the form's TOTP code, or the vault's passphrase where that stands in for it. Raises CommandError."""
    if confirms_with_passphrase(request, who):
        await _check_passphrase(request, sent["vault"])
    else:
        await check_totp(request, who, sent)


async def check_launcher(request: Request, who: Visitor, sent: Form) -> None:
    """Require the vault's passphrase, if it has one, from the launcher's login. Raises CommandError.

    This guards what a link from `web link` may do unconfirmed, because creating that link already takes a shell.
    """
    if who.is_launcher:
        await _check_passphrase(request, sent["vault"])


async def _check_passphrase(request: Request, typed: str) -> None:
    home: Home = request.app.state.ask.home
    request.app.state.attempts.take("vault passphrase")  # no account's name has a space
    try:
        await trio.to_thread.run_sync(lambda: open_typed(vault_bytes(home), typed), limiter=PASSPHRASE_CHECKS)
    except WrongPassphraseError:
        raise CheckFailedError(
            "this passphrase is wrong: enter the one that unlocks Lucid", ErrorId.PASSPHRASE_WRONG
        ) from None
