"""Where this home is copied to, what the copies hold, and what its owner has done about them now."""

import time
from contextlib import suppress
from typing import Any, Final

from fastapi import APIRouter
from fastapi.responses import Response

from consensus.ids import Millis
from node.backup.cache import copies_at
from node.backup.last_run import account_of, late
from node.config import Home
from node.control.client import ask
from node.exits import CommandError
from node.web.accounts import Scope
from node.web.auth import Form, needs
from node.web.daemon_client import Asked
from node.web.rendering import see_other

router: Final = APIRouter()


def backups(home: Home) -> dict[str, Any]:
    """What the home itself knows of its backups; their place, which may be far away, is not asked."""
    account, config, doing = account_of(home), home.config(), None
    if config.backup_to:
        with suppress(CommandError, OSError):
            doing = ask(home.path, "backups")["doing"]
    return {
        "to": config.backup_to,
        "late": late(account, Millis(time.time_ns() // 1_000_000)) if config.backup_to else None,
        "account": account,
        "copies": copies_at(home, account.place),
        "doing": doing,
    }


@router.post("/backups", dependencies=[needs(Scope.OPERATE)])
async def have_done(ask: Asked, sent: Form) -> Response:
    """Make a backup now, or try the newest one."""
    await ask("backups", do=sent["do"])
    return see_other("/backups")
