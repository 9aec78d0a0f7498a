"""A standalone node whose daemon serves the web UI."""

import signal
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import httpx
import pytest

from node.exits import CommandError
from node.home.data_directory import Home
from node.jobs.directory import stop_job, stored_jobs
from node.web.accounts import Accounts
from pipeline.child import Child, child
from tests.reservations import free_port
from tests.system.homes import poll_until, typed_here

VAULT_PHRASE = "correct horse battery"
EXPORT_PHRASE = "a phrase for the auditor"


@pytest.fixture
def node_folder() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="jb") as name:  # short, because socket paths are limited to 107 bytes
        homes = Path(name)
        (homes / "phrase").write_text(VAULT_PHRASE)
        yield homes
        for jobs in homes.glob("*/jobs"):  # jobs outlive their daemon
            for job in stored_jobs(jobs):
                with suppress(CommandError):
                    stop_job(jobs, job.id)


def standalone(folder: Path, name: str, torrc: str = "") -> Home:
    """Create a data directory with an encrypted vault and no network."""
    home = Home(folder / name)
    typed_here(home.path, "init", "--passphrase-file", str(folder / "phrase"))
    home.torrc.write_text(torrc)
    return with_web_ui(home)


def with_web_ui(home: Home) -> Home:
    home.write_settings({"web_listen": f"127.0.0.1:{free_port()}"})
    return home


@asynccontextmanager
async def signed_in(home: Home, role: str) -> AsyncIterator[httpx.AsyncClient]:
    from tests.node.web.clients import csrf_of  # late: conftest.py imports this module, and the web UI is large

    async with httpx.AsyncClient(base_url=f"http://{home.config().web_listen}", timeout=60) as client:
        await client.post(f"/link/{Accounts(home.web).create_link(role)}")
        client.headers["x-csrf"] = csrf_of(await client.get("/updates"))
        yield client


@asynccontextmanager
async def daemon(home: Home, display: str) -> AsyncIterator[Child]:
    """Run a daemon on a desktop. Only the daemon is told where the passphrase is."""
    words = ["run", "--standalone", "--home", str(home.path), "--passphrase-file", str(home.path.parent / "phrase")]
    with home.log.open("ab") as log:
        command = ["env", f"DISPLAY={display}", sys.executable, "-P", "-m", "node", *words]
        async with child(command, stderr=log.fileno(), ending=signal.SIGTERM) as running:
            await poll_until(home.path, lambda status: status["web"] is not None)
            yield running
