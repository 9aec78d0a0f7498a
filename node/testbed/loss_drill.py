"""The devnet's drill: record a session on one node, destroy that node's disk, and restore the recording from the
others.

Only what an owner is advised to keep survives: the key export and the network file, plus the torrc of a private Tor
network. Every step uses the same commands as a user.
"""

import os
import secrets
import signal
import time
from pathlib import Path
from typing import Any, Final, Literal

import trio

from node.control.client import NoDaemonError
from node.exits import CommandError, UnavailableError
from node.health.calls import STATUS
from node.testbed.cli_runner import ask_in_thread, run_command
from node.testbed.devnet import POLL_S, Devnet, run_daemon
from node.text.console import Console, size
from pipeline import durable

SAMPLE_BYTES: Final = 30_000_000
"""Random bytes stand in for encoded video, since neither compresses."""
CHUNK_BYTES: Final = "4000000:8000000"
TIMEOUT_S: Final = 600
KEPT: Final = ("network", "config.toml", "torrc")


async def drill(net: Devnet, folder: Path, console: Console) -> dict[str, object]:
    """Drill a connected devnet, printing each step; return the timings. Raises UnavailableError on failure."""
    lost = net.nodes[1]
    took = dict[str, float]()
    began = time.monotonic()

    def done(step: str, sentence: str) -> None:
        took[step] = round(time.monotonic() - began, 1)
        console.say(f"{took[step]:>7.1f} s  {sentence}")

    home = lost.home.path
    source = folder / "recorded"
    back = folder / "played"
    source.write_bytes(await trio.to_thread.run_sync(os.urandom, SAMPLE_BYTES))
    made = await _run_command(home, "record", "--input", str(source), "--chunk-bytes", CHUNK_BYTES)
    done("recorded_s", f"Recorded {size(SAMPLE_BYTES)} on {home.name} as {made['chunks']} sealed chunks.")
    await _until(home, "sessions_replicated")
    copies = (await ask_in_thread(home, STATUS))["copies_wanted"]
    done("replicated_s", f"Each chunk is replicated on {copies} other nodes.")

    phrase = folder / "phrase"
    durable.replace(phrase, f"{secrets.token_hex(16)}\n".encode())
    keys = ("--passphrase-file", str(phrase))
    await _run_command(home, "keys", "export", "--out", str(folder / "keys"), *keys)
    kept = {name: (home / name).read_bytes() for name in KEPT if (home / name).exists()}
    lost.running.signal(signal.SIGKILL)
    await lost.running.wait()
    durable.rename(home, folder / f"lost-{made['session'][:12]}")  # it may hold recordings that no other node has
    done("lost_s", f"Killed {home.name} and removed its disk; only its exported keys remain.")

    await _run_command(home, "keys", "import", str(folder / "keys"), *keys)
    for name, data in kept.items():
        durable.write(home / name, data)
    async with run_daemon(lost.home, *keys):
        await _until(home, "sessions")
        done("found_s", "A new machine with these keys has found the session's records.")
        await _run_command(home, "play", made["session"], "--out", str(back), "--from-network", *keys)
        verdict = await _run_command(home, "verify", made["session"], "--signer", made["signer"], "--require", "signer")
    same = await trio.to_thread.run_sync(lambda: back.read_bytes() == source.read_bytes())
    if not same or verdict["root"] != made["root"]:
        raise UnavailableError("the restored recording differs from the original: keep the directory and report this")
    done("played_s", "Restored from the other nodes: verified, and identical to the original.")
    return {"session": made["session"], "root": made["root"], "same": same, **took}


async def _run_command(home: Path, *words: str) -> dict[str, Any]:
    """Run a command on a data directory and return its result. Raises UnavailableError if it fails."""
    return await trio.to_thread.run_sync(run_command, home, words)


async def _until(home: Path, figure: Literal["sessions", "sessions_replicated"]) -> None:
    """Wait until a counter in the daemon's status is above zero. Raises UnavailableError on timeout."""
    with trio.move_on_after(TIMEOUT_S):
        while True:
            try:
                if (await ask_in_thread(home, STATUS))[figure]:
                    return
            except (NoDaemonError, CommandError):
                pass
            await trio.sleep(POLL_S)
    raise UnavailableError(f"after {TIMEOUT_S} s the status of {home.name} still shows no {figure}: see {home / 'log'}")
