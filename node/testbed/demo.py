"""`./lucid run`: records, anchors and verifies a session on a temporary network under .run/.

Five nodes connect over a private Tor network and run their chain. One of them records a desktop until three chunks are
sealed: a virtual one with a test card, or the real one with LUCID_RECORD=screen. Once the anchors are final, a proof
bundle is exported and verified offline with only the network file. A tampered copy is rejected, and the video is
extracted. Every step uses the same commands as a user.
"""

import argparse
import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final

import trio

from consensus.ids import SessionId
from node.control.client import NoDaemonError
from node.exits import DONE, NO, CommandError, UnavailableError, UsageError
from node.home.data_directory import Home, demo_source, display
from node.network_spec.network_file import Carrier
from node.runtime import entrypoint as program
from node.sessions.calls import ANCHORS
from node.sessions.records import load
from node.store.reading import has_store, read_only
from node.testbed.cli_runner import ask_in_thread, command, run_command, sealing_signal
from node.testbed.devnet import POLL_S, Devnet, devnet
from node.text.console import Console, clock, size
from node.virtual_desktops.x_server import NoDisplayError, virtual_display
from pipeline.child import child
from pipeline.programs import enter, python_command
from pipeline.proofs.archive import chunk_name, entries
from pipeline.proofs.manifest import Chunk
from pipeline.session import cause
from pipeline.stream import Stream

RUN: Final = Path(__file__).parents[2] / ".run"
"""The directory in the checkout where the demonstration leaves its files."""
CHUNKS: Final = 3
NODES: Final = 5
SCREEN: Final = (1280, 720)
CHUNK_BYTES: Final = "5000000:8000000"
"""Smaller than the default, so that the demonstration takes two minutes."""
TIMEOUT_S: Final = 600.0


@dataclass(frozen=True, slots=True)
class Demonstration:
    """The demonstration's directory, the recording node, and the console."""

    root: Path
    home: Home
    console: Console

    async def ask(self, *words: str, expected: int = DONE, home: Path | None = None) -> dict[str, Any]:
        """Run a command and return its result. Raises UnavailableError for an unexpected exit code."""
        return await trio.to_thread.run_sync(run_command, home or self.home.path, words, (), expected)


@asynccontextmanager
async def _desktop() -> AsyncIterator[tuple[str, str]]:
    """Yield the display to record, and a description of it."""
    source = demo_source()
    if source == "screen":
        name = display()
        if name is None:
            raise UsageError(
                "LUCID_RECORD=screen needs a display: set DISPLAY, or unset LUCID_RECORD to use a virtual one"
            )
        yield name, f"the screen {name}"
        return
    if source is not None:
        raise UsageError(f"LUCID_RECORD={source} is invalid: set it to screen, or unset it to use a virtual desktop")
    card = python_command("pipeline.sources.testcard", "--display")
    async with virtual_display(*SCREEN) as name, child([*card, name]):
        yield name, f"a virtual desktop {name} with a moving test card"


def _progress(stage: Demonstration) -> list[Chunk]:
    """Return the chunks sealed so far in the session that is being recorded."""
    if not has_store(stage.home.store):
        return []
    with read_only(stage.home.store) as reader:
        for key, _ in reader.scan("sessions"):
            if (kept := load(reader, SessionId(bytes(key[0])))) is not None:  # type: ignore[arg-type]
                return list(kept.chunks)
    return []


async def _record(stage: Demonstration, chunks: int) -> tuple[dict[str, Any], float]:
    began = time.monotonic()
    async with _desktop() as (name, what):
        stage.console.say(f"Recording {what} until {chunks} chunks are sealed (less than a minute) …")
        progress = stage.console.progress("recorded")
        words = ("record", "--display", name, "--chunk-bytes", CHUNK_BYTES)
        with open(stage.root / "record.log", "wb") as log:
            recorder = subprocess.Popen(  # noqa: ASYNC220 - forked by this thread, which outlives it
                command(stage.home.path, words), stdout=subprocess.PIPE, stderr=log
            )
            try:
                while recorder.poll() is None and time.monotonic() - began < TIMEOUT_S:
                    video = [chunk for chunk in _progress(stage) if chunk.stream is Stream.VIDEO]
                    progress.update(sum(chunk.plain for chunk in video), f"({len(video)} chunks)")
                    if len(video) >= chunks:
                        break
                    await trio.sleep(0.5)
            finally:
                recorder.send_signal(sealing_signal())
                with trio.CancelScope(shield=True):  # the display must outlive the recording
                    answer, _ = await trio.to_thread.run_sync(recorder.communicate)
        progress.end()
    if recorder.returncode:
        output = (stage.root / "record.log").read_text(errors="replace", encoding="utf-8").strip()
        raise UnavailableError(f"the recorder exited with code {recorder.returncode}: {output[-500:] or 'no output'}")
    return json.loads(answer.splitlines()[-1]), time.monotonic() - began


def _tamper(stage: Demonstration, bundle: Path, session: SessionId) -> tuple[Path, str]:
    """Copy the bundle with one bit flipped in the second chunk; return the copy and the chunk's name."""
    with read_only(stage.home.store) as reader:
        kept = load(reader, session)
    assert kept is not None
    victim = kept.chunks[1]
    copy = bundle.with_suffix(".tampered.tar")
    data = bytearray(bundle.read_bytes())
    for entry in entries(memoryview(bytes(data))):
        if entry.name == chunk_name(victim):
            at = bytes(data).index(bytes(entry.data[:116])) + len(entry.data) // 2
            data[at] ^= 1
    copy.write_bytes(data)
    return copy, victim.name


async def _wait_connected(net: Devnet, console: Console) -> None:
    while net.connected_s is None:
        await net.refresh()
        await trio.sleep(POLL_S)
    console.say(f"All {len(net.nodes)} nodes are connected after {net.connected_s:.0f} s.")


async def _coins(stage: Demonstration) -> None:
    """Wait until the chain has granted the recording node the coins that its anchors cost."""
    with trio.move_on_after(TIMEOUT_S):
        while True:
            with suppress(NoDaemonError, CommandError):
                anchors = await ask_in_thread(stage.home.path, ANCHORS)
                if int(anchors["wei"] or 0):
                    return
            await trio.sleep(POLL_S)
    raise UnavailableError(
        f"the node in {stage.home.path} was not registered on the chain within {TIMEOUT_S:.0f} s: see its log"
    )


async def _export_when_final(stage: Demonstration, session: str, bundle: Path) -> None:
    """Export the session once its anchors are final."""
    stage.console.say("Waiting for the session's anchors to become final …")
    with trio.move_on_after(TIMEOUT_S):
        while True:
            anchors = (await ask_in_thread(stage.home.path, ANCHORS))["sessions"].get(session)
            is_final = anchors is not None and anchors["state"] == "final"
            if is_final and (await stage.ask("verify", session))["anchored"] == "final":
                await stage.ask("export", session, "--with-chunks", "--anchored", "--out", str(bundle))
                return
            await trio.sleep(POLL_S)
    raise UnavailableError(f"the session's anchors did not become final within {TIMEOUT_S:.0f} s: see {stage.home.log}")


async def _show(root: Path, console: Console, transport: str, chunks: int, *, keep: bool) -> int:
    folder = root / "net"
    if folder.exists():
        await trio.to_thread.run_sync(shutil.rmtree, folder)
    root.mkdir(parents=True, exist_ok=True)
    console.say(f"Starting {NODES} nodes over {transport} in {folder} …")
    async with devnet(folder, NODES, Carrier[transport.upper()]) as net:
        await _wait_connected(net, console)
        stage = Demonstration(root, net.nodes[1].home, console)
        await _coins(stage)
        code = await _record_and_verify(stage, chunks)
        if keep and code == DONE:
            console.say("The network keeps running. Press Ctrl-C to stop it.")
            await trio.sleep_forever()
    return code


async def _record_and_verify(stage: Demonstration, chunks: int) -> int:
    root = stage.root
    console = stage.console
    recorded, seconds = await _record(stage, chunks)
    session = SessionId(bytes.fromhex(recorded["session"]))
    short = recorded["session"][:12]
    bundle = root / f"{short}.bundle.tar"
    video = root / f"{short}.mp4"
    network = root / f"{short}.network"
    await _export_when_final(stage, recorded["session"], bundle)
    shutil.copyfile(stage.home.network, network)
    offline = ("--network", str(network), "--require", "final")
    verdict = await stage.ask("verify", str(bundle), *offline, home=root / "auditor")
    copy, victim = await trio.to_thread.run_sync(_tamper, stage, bundle, session)
    refused = await stage.ask("verify", str(copy), *offline, home=root / "auditor", expected=NO)
    await stage.ask("play", recorded["session"], "--out", str(video))
    caught = [fault for fault in refused["faults"] if fault["chunk"] == victim]
    if not verdict["valid"] or verdict["anchored"] != "final" or not caught:
        console.warn("the verifier gave a wrong result: keep .run/ and report this")
        return NO
    opened = verdict["opened"]
    closed = verdict["closed"]
    rows = (
        ("session", recorded["session"]),
        ("chunks", f"{recorded['chunks']}"),
        ("bytes in, out", f"{size(recorded['bytes_in'])}, {size(recorded['bytes_out'])}"),
        ("Merkle root", recorded["root"]),
        ("time", clock(seconds)),
        ("opened", f"slot {opened['slot']}, block {opened['block'][:12]}"),
        (
            "heads anchored",
            f"{len(verdict['heads_anchored'])}; longest gap between anchors {verdict['longest_stretch_s']} s",
        ),
        ("closed", f"slot {closed['slot']}, block {closed['block'][:12]}"),
        ("verified offline", f"{size(verdict['bytes'])} checked, final; trusting the {verdict['trust']}"),
        ("one bit flipped", f"refused: {caught[0]['chunk']}: {caught[0]['reason']}"),
        ("playable video", str(video)),
    )
    for name, value in rows:
        console.say(f"  {name:<16} {value}")
    program = str(Path(sys.executable).with_name("lucid-node"))
    where = ["--home", str(stage.home.path)]
    console.say("Try these next:")
    for words in (
        ["verify", str(bundle), *offline[:2]],
        ["verify", str(copy), *offline[:2]],
        ["sessions", *where],
        ["play", short, "--stream", "audit", "--out", "audit.jsonl", *where],
    ):
        console.say(f"  {shlex.join([program, *words])}")
    recording = {"session": session, "chunks": recorded["chunks"], "root": recorded["root"], "video": str(video)}
    console.result({**recording, "bundle": str(bundle), "network": str(network), "anchored": verdict["anchored"]})
    return DONE


async def _interruptible(show: Callable[[], Awaitable[int]]) -> int:
    """Run the demonstration. SIGTERM stops it and its network, like Ctrl-C."""
    code = UnavailableError.code
    async with trio.open_nursery() as nursery:

        async def stop() -> None:
            with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
                async for _ in signals:
                    nursery.cancel_scope.cancel()

        nursery.start_soon(stop)
        code = await show()
        nursery.cancel_scope.cancel()
    return code


def main() -> int:
    """Run the demonstration."""
    parser = argparse.ArgumentParser(
        prog="./lucid run", description="Start five nodes in .run/, record a session, anchor it and verify it offline."
    )
    parser.add_argument("--json", action="store_true", help="print the result as one JSON object on the last line")
    parser.add_argument(
        "--chunks", type=int, default=CHUNKS, metavar="N", help=f"the number of chunks to seal (default: {CHUNKS})"
    )
    parser.add_argument("--keep", action="store_true", help="leave the network running until Ctrl-C")
    parser.add_argument(
        "--transport", choices=("tor", "loopback"), default="tor", help="how the nodes connect (default: tor)"
    )
    parser.add_argument("--root", type=Path, default=RUN, help="the working directory (default: .run)")
    program.open_streams()
    options = parser.parse_args()
    console = Console(as_json=options.json)

    show = partial(_show, options.root.absolute(), console, options.transport, options.chunks, keep=options.keep)

    def work() -> int:
        try:
            return trio.run(_interruptible, show)
        except* NoDisplayError as group:
            raise UnavailableError(str(cause(group))) from group

    def report(error: CommandError) -> None:
        console.warn(f"lucid: {error}")
        console.result(error.to_json())

    return program.run(work, report, [options.root])


if __name__ == "__main__":
    os.umask(0o077)
    enter(main)
