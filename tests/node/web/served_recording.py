"""A real recording of three minutes, served by the web UI."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

import httpx
import trio

from node.home.data_directory import Home
from node.web.accounts import Accounts
from tests.node.proofs.long_recordings import record_desktop
from tests.node.web.clients import served
from tests.system.homes import typed_here


@asynccontextmanager
async def recorded(folder: Path, **options: Any) -> AsyncIterator[tuple[httpx.AsyncClient, Accounts, str]]:
    """Serve a recording of three minutes, and yield a client, the accounts and the session's path."""
    typed_here(folder, "init", "--insecure-plaintext-keys")
    made = await trio.to_thread.run_sync(partial(record_desktop, home=Home(folder), **options))
    async with served(folder) as (client, accounts, node):
        node.secret = made.terms.secret
        yield client, accounts, f"/sessions/{made.opening.session.hex()}"
