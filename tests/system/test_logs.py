"""The daemon's debug log, as text or JSON, contains no supplied or generated secret."""

import base64
import json
import signal
import sys
from pathlib import Path

import pytest

from node.tor.onion import onion_of
from node.wallet.vault import open_vault
from pipeline.child import child
from tests.system import homes
from tests.system.homes import Reply

pytestmark = pytest.mark.system

PHRASE = "canary-passphrase-5193"
TITLE = "canary-of-a-session-title-8842"
BRIDGE = "192.0.2.77:443 4352C5A2D7B1E0F94352C5A2D7B1E0F94352C5A2"
"""An address in the documentation range. tor's proxy setting prevents connections to it."""


async def typed(folder: Path, *words: str | Path) -> Reply:
    return await homes.typed(folder / "home", *map(str, words), "--passphrase-file", str(folder / "phrase"))


def encodings(secret: bytes) -> set[str]:
    return {
        secret.hex(),
        base64.b64encode(secret).decode(),
        base64.b32encode(secret).decode().rstrip("="),
        repr(secret)[2:-1],
    }


@pytest.mark.parametrize(
    "torrc", [f"UseBridges 1\nBridge {BRIDGE}\n", f"Bridge {BRIDGE} nonsense\n"], ids=["good", "bad"]
)
@pytest.mark.parametrize("form", ["text", "json"])
async def test_log_contains_no_secrets(folder: Path, form: str, torrc: str, no_network: str) -> None:
    home, log = folder / "home", folder / "log"
    (folder / "phrase").write_text(PHRASE + "\n")
    (folder / "input").write_text(TITLE * 1000)
    at = "--passphrase-file", str(folder / "phrase")
    homes.typed_here(home, "init", *at)
    address = f"/onion3/{onion_of(bytes(32))}:4001"
    net = str(folder / "net")
    homes.typed_here(home, "network", "create", "trial", "--mode", "devnet", "--bootstrap", address, "--out", net, *at)
    homes.typed_here(home, "network", "join", net, *at)
    (home / "torrc").write_text(no_network + torrc)
    command = [
        sys.executable,
        "-P",
        "-m",
        "node",
        "run",
        "--home",
        str(home),
        "--passphrase-file",
        str(folder / "phrase"),
    ]
    command += ["--log-level", "debug", *(["--log-json"] if form == "json" else [])]
    with log.open("wb") as out:
        async with child(command, stdout=out.fileno(), stderr=out.fileno(), ending=signal.SIGTERM):
            await homes.poll_until(home, lambda reply: True)
            made = await typed(folder, "record", "--input", folder / "input")
            await typed(folder, "label", made["session"], TITLE)
            await homes.poll_until(home, lambda reply: True)
    secrets = open_vault((home / "vault").read_bytes(), PHRASE.encode())
    keys = (secrets.identity_seed, secrets.account_key, *secrets.masters, (home / "onion").read_bytes())
    canaries = {PHRASE, TITLE, BRIDGE, BRIDGE.split(maxsplit=1)[0], BRIDGE.split()[1]}.union(*map(encodings, keys))
    logged = log.read_text()
    lines = logged.splitlines()
    assert [line for line in lines if "node.up" in line], "it logged what it does"
    if form == "json":
        assert {"time", "level", "event"} <= json.loads(next(line for line in lines if "node.up" in line)).keys()
    assert [canary for canary in canaries if canary in logged] == []
