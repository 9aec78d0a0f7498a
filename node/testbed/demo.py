"""`./lucid run`: records, anchors and verifies a session on a temporary network under .run/.

Five nodes connect over a private Tor network and run their chain. One of them records a desktop until three chunks are
sealed: a virtual one with a test card, or the real one with LUCID_RECORD=screen. Once the anchors are final, a proof
bundle is exported and verified offline with only the network file. A tampered copy is rejected, and the video is
extracted. Every step uses the same commands as a user.

Without tor the same daemons connect over loopback, and without Xvfb the screen process draws the test card itself.
Only this demonstration makes that choice: a node takes its transport from its network file.
"""

import argparse
import json
import os
import secrets
import shlex
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final

import trio

from consensus.ids import SessionId
from node.control.client import DaemonStartingError, DaemonUnresponsiveError, NoDaemonError
from node.exits import DONE, NO, CommandError, UnavailableError, UsageError
from node.files.file_lock import file_lock
from node.home.data_directory import Home, demo_source, display
from node.network_spec.network_file import Carrier
from node.runtime import entrypoint as program
from node.sessions.calls import ANCHORS
from node.sessions.export.proof_page import EMBEDDED_BYTES_MAX
from node.sessions.records import load
from node.store.reading import has_store, read_only
from node.testbed.activity import survey_activity
from node.testbed.cli_runner import ask_in_thread, command, run_command, sealing_signal
from node.testbed.devnet import POLL_S, Devnet, DevNode, devnet
from node.text.console import Console, clock, format_count, size
from node.virtual_desktops.x_server import NoDisplayError, virtual_display
from pipeline.child import child
from pipeline.patience import move_on_when_stalled
from pipeline.programs import enter, python_command
from pipeline.proofs.archive import chunk_name, entries
from pipeline.proofs.fingerprint import fingerprint
from pipeline.proofs.manifest import Chunk
from pipeline.session import cause
from pipeline.sources.messages import GENERATED_DISPLAY
from pipeline.sources.testcard import SIZE
from pipeline.stream import Stream

RUN: Final = Path(__file__).parents[2] / ".run"
"""The directory in the checkout where the demonstration leaves its files."""
CHUNKS: Final = 3
NODES: Final = 5
CHUNK_BYTES: Final = "5000000:8000000"
"""Smaller than the default, so that the demonstration takes two minutes."""
_CARD: Final = "a test card (bars, boxes and noise)"
TIMEOUT_S: Final = 300.0
"""The timeout of each step, apart from the time in which the processes are working."""


@dataclass(frozen=True, slots=True)
class DemoPlan:
    """How the nodes connect, and what is recorded."""

    carrier: Carrier
    display: str | None
    """None stands for a virtual desktop."""
    notice: str
    """What replaces missing programs; empty if nothing does."""


def plan_demonstration(transport: str | None) -> DemoPlan:
    """Replace what is neither installed nor asked for. Raises UsageError."""
    replacements = dict[str, str]()
    if transport is None and not (shutil.which("tor") and shutil.which("tor-gencert")):
        transport, replacements["tor"] = "loopback", "loopback replaces Tor"
    screen = _chosen_screen()
    if screen is None and not shutil.which("Xvfb"):
        screen, replacements["Xvfb"] = GENERATED_DISPLAY, "generated frames replace the desktop"
    notice = (
        f"Without {' and '.join(replacements)}, {' and '.join(replacements.values())}; "
        "for the real thing, run `./lucid setup`."
    )
    return DemoPlan(Carrier[(transport or "tor").upper()], screen, notice if replacements else "")


def _chosen_screen() -> str | None:
    if (source := demo_source()) is None:
        return None
    if source != "screen":
        raise UsageError(f"LUCID_RECORD={source} is invalid: set it to screen, or unset it to use a virtual desktop")
    if (name := display()) is None:
        raise UsageError("LUCID_RECORD=screen needs a display: set DISPLAY, or unset LUCID_RECORD to use a virtual one")
    return name


@dataclass(frozen=True, slots=True)
class Demonstration:
    """The demonstration's directory, its running network, and the console."""

    root: Path
    plan: DemoPlan
    net: Devnet
    console: Console

    @property
    def owner(self) -> DevNode:
        """The node that records."""
        return self.net.nodes[1]

    @property
    def home(self) -> Home:
        """The owner's data directory."""
        return self.owner.home

    async def wait_for(self, what: str, has_happened: Callable[[], Awaitable[bool]]) -> None:
        """Poll the network until something has happened. Raises UnavailableError, at once if a node has exited."""
        last_error = ""
        with move_on_when_stalled(TIMEOUT_S):
            while True:
                await self.net.refresh()
                try:
                    if await has_happened():
                        return
                except (NoDaemonError, DaemonStartingError, DaemonUnresponsiveError) as error:
                    last_error = f" ({error})"
                await trio.sleep(POLL_S)
        raise UnavailableError(f"timed out waiting for {what}{last_error}: see {_short(self.home.log)}")

    async def ask(self, *words: str, expected: int = DONE, home: Path | None = None) -> dict[str, Any]:
        """Run a command and return its result. Raises UnavailableError for an unexpected exit code."""
        return await trio.to_thread.run_sync(run_command, home or self.home.path, words, (), expected)


def _short(path: Path) -> str:
    """Return a path relative to the working directory, unless that is longer."""
    return min(os.path.relpath(path), str(path), key=len)


@asynccontextmanager
async def _desktop(name: str | None) -> AsyncIterator[tuple[str, str]]:
    """Yield the display to record, and a description of it."""
    if name is not None:
        yield name, f"generated frames of {_CARD}" if name == GENERATED_DISPLAY else f"the screen {name}"
        return
    card = python_command("pipeline.sources.testcard", "--display")
    async with virtual_display(*SIZE) as virtual, child([*card, virtual]):
        yield virtual, f"a virtual desktop {virtual} with {_CARD}"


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
    async with _desktop(stage.plan.display) as (name, what):
        stage.console.say(f"Recording {what} for {format_count(chunks, 'full chunk')} of video …")
        progress = stage.console.progress("recorded")
        words = ["record", "--display", name, "--chunk-bytes", CHUNK_BYTES]
        if name == GENERATED_DISPLAY:
            words.append("--no-audit")  # there are no windows or keys to observe
        with open(stage.root / "record.log", "wb") as log:
            recorder = subprocess.Popen(  # noqa: ASYNC220 - forked by this thread, which outlives it
                command(stage.home.path, words), stdout=subprocess.PIPE, stderr=log
            )
            try:
                # A real screen that stands still fills no chunk. What it has shown by then is verified all the same.
                with move_on_when_stalled(2 * TIMEOUT_S, recorder.pid):
                    while recorder.poll() is None:
                        video = [chunk for chunk in _progress(stage) if chunk.stream is Stream.VIDEO]
                        progress.update(sum(chunk.plain for chunk in video), f"({len(video)} of {chunks})")
                        if len(video) >= chunks:
                            break
                        await trio.sleep(POLL_S)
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
    """Copy the bundle with one bit flipped in a chunk; return the copy and the chunk's name."""
    with read_only(stage.home.store) as reader:
        kept = load(reader, session)
    assert kept is not None
    victim = kept.chunks[:2][-1]
    copy = bundle.with_suffix(".tampered.tar")
    data = bytearray(bundle.read_bytes())
    for entry in entries(memoryview(bytes(data))):
        if entry.name == chunk_name(victim):
            at = bytes(data).index(bytes(entry.data[:116])) + len(entry.data) // 2
            data[at] ^= 1
    copy.write_bytes(data)
    return copy, victim.name


async def _wait_until_ready(stage: Demonstration) -> None:
    async def is_connected() -> bool:
        return stage.net.connected_s is not None

    async def has_coins() -> bool:
        return bool(int((await ask_in_thread(stage.home.path, ANCHORS))["wei"] or 0))

    await stage.wait_for("the nodes to find each other", is_connected)
    stage.console.say(f"All {NODES} nodes are connected after {stage.net.connected_s:.0f} s.")
    await stage.wait_for("the chain to grant the coins that anchors cost", has_coins)


async def _wait_until_safe(stage: Demonstration, session: str) -> None:
    async def is_final() -> bool:
        anchors = (await ask_in_thread(stage.home.path, ANCHORS))["sessions"].get(session)
        if anchors is None or anchors["state"] != "final":
            return False
        return bool((await stage.ask("verify", session))["anchored"] == "final")

    async def is_replicated() -> bool:
        status = stage.net.said.get(stage.owner.number)
        return status is not None and status["sessions_replicated"] > 0

    stage.console.say("Waiting for the session's anchors to become final, and for its copies …")
    await stage.wait_for("the session's anchors to become final", is_final)
    await stage.wait_for("the other nodes to store the session", is_replicated)


async def _show(root: Path, console: Console, transport: str | None, chunks: int, *, keep: bool) -> int:
    plan = plan_demonstration(transport)
    if plan.notice:
        console.warn(plan.notice)
    folder = root / "net"
    if folder.exists():
        await trio.to_thread.run_sync(shutil.rmtree, folder)
    console.say(f"Starting {NODES} nodes over {plan.carrier.name.lower()} in {_short(folder)} …")
    async with devnet(folder, NODES, plan.carrier) as net:
        stage = Demonstration(root, plan, net, console)
        await _wait_until_ready(stage)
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
    page = root / f"{short}.html"
    await _wait_until_safe(stage, recorded["session"])
    export = ("export", recorded["session"], "--anchored", "--out")
    await stage.ask(*export, str(bundle), "--with-chunks")
    fits_page = bundle.stat().st_size <= EMBEDDED_BYTES_MAX * 0.99  # the key needs some space too
    (passphrase := root / f"{short}.passphrase").write_text(f"{secrets.token_hex(6)}\n", encoding="ascii")
    playable = ["--playable", "--playable-passphrase-file", str(passphrase)]
    await stage.ask(*export, str(page), "--in-page", *playable * fits_page)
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
    signer = fingerprint(stage.owner.node)
    opened = verdict["opened"]
    closed = verdict["closed"]
    rows = (
        ("session", recorded["session"]),
        ("chunks", f"{recorded['chunks']}, including those that are not full"),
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
        ("playable video", _short(video)),
        ("auditor's page", f"{_short(page)}, which checks the proof in any browser"),
        *[("its passphrase", f"{passphrase.read_text(encoding='ascii').strip()}, to play it there")] * fits_page,
        ("signer", signer),
    )
    activity = await survey_activity(stage.net, stage.owner)
    console.say("The network:", *(f"  {line}" for line in activity.lines()))
    console.say("The recording:", *(f"  {name:<16} {value}" for name, value in rows))
    lucid_node = _short(Path(sys.executable).with_name("lucid-node"))
    where = ["--home", _short(stage.home.path)]
    suggestions = [
        *[["xdg-open", _short(page)]] * bool(shutil.which("xdg-open")),
        [lucid_node, "verify", _short(bundle), "--network", _short(network), "--signer", signer],
        [lucid_node, "verify", _short(copy), "--network", _short(network)],
        [lucid_node, "sessions", *where],
    ]
    is_generated = stage.plan.display == GENERATED_DISPLAY
    if not is_generated:
        trail = _short(root / f"{short}.jsonl")
        suggestions.append([lucid_node, "extract", short, "--stream", "audit", "--out", trail, *where])
    console.say("Try these next:", *(f"  {shlex.join(words)}" for words in suggestions))
    recording = {"session": session, "chunks": recorded["chunks"], "root": recorded["root"], "video": str(video)}
    proof = {"bundle": str(bundle), "network": str(network), "page": str(page), "anchored": verdict["anchored"]}
    setting = {"transport": stage.plan.carrier.name.lower(), "generated": is_generated}
    console.result({**recording, **proof, **setting, **asdict(activity)})
    return DONE


async def _interruptible(show: Callable[[], Awaitable[int]]) -> int:
    """Run the demonstration. SIGTERM stops it and its network, like Ctrl-C."""
    code = None
    async with trio.open_nursery() as nursery:

        async def stop() -> None:
            with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
                async for _ in signals:
                    nursery.cancel_scope.cancel()

        nursery.start_soon(stop)
        code = await show()
        nursery.cancel_scope.cancel()
    if code is None:
        raise UnavailableError("interrupted: the demonstration's nodes have been stopped")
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
        "--transport",
        choices=("tor", "loopback"),
        help="how the nodes connect (default: tor, or loopback if tor cannot be installed)",
    )
    parser.add_argument("--root", type=Path, default=RUN, help="the working directory (default: .run)")
    parser.add_argument("--only-parse", action="store_true", help=argparse.SUPPRESS)  # for ./lucid, before it installs
    program.open_streams()
    options = parser.parse_args()
    if options.chunks < 1:
        parser.error("--chunks must be at least 1")
    if options.only_parse:
        return DONE
    console = Console(as_json=options.json)

    show = partial(_show, options.root.absolute(), console, options.transport, options.chunks, keep=options.keep)

    def work() -> int:
        options.root.mkdir(parents=True, exist_ok=True)
        busy = UnavailableError(f"a demonstration is running in {_short(options.root)}: stop it, or use another --root")
        try:
            with file_lock(options.root, busy=busy):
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
