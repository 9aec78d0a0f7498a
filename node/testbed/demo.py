"""`./lucid run`: shows each part of a node at work, on a temporary network under .run/.

Five nodes connect over a private Tor network and run their chain. One of them records a desktop until three chunks are
sealed: a virtual one with a test card, or the real one with LUCID_RECORD=screen. Then three things happen at once:

- The anchors become final. A proof bundle is exported and verified offline, and a tampered copy is rejected.
- The recorder and a device that is paired with it label the session, and their edits merge.
- The other nodes store as much of the session as each offers, earn credit for it, and are elected by that credit.

Every step uses the same commands or daemon calls as a user.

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

from consensus.ids import MB, SessionId
from consensus.params import RULES_4, Params
from node.control.client import DaemonStartingError, DaemonUnresponsiveError, NoDaemonError
from node.exits import DONE, NO, CommandError, UnavailableError, UsageError
from node.files.file_lock import file_lock
from node.home.data_directory import Home, demo_source, display
from node.network_spec.consensus_rules import params_of
from node.network_spec.inspection_calls import LOOKUP, PeerArguments
from node.network_spec.membership import load as load_network
from node.network_spec.network_file import Carrier, Timing
from node.runtime import entrypoint as program
from node.runtime.nursery import run_concurrently
from node.sessions.calls import ANCHORS, SESSIONS
from node.sessions.export.proof_page import EMBEDDED_BYTES_MAX
from node.sessions.records import load
from node.store.reading import has_store, read_only
from node.testbed.activity import ID_DIGITS, DevnetActivity, lookup_lines, survey_activity
from node.testbed.cli_runner import ask_in_thread, command, run_command, sealing_signal
from node.testbed.devnet import OFFER_GB, POLL_S, Devnet, DevNode, devnet
from node.testbed.paired_devices import MergedEdits, create_paired, edit_on_both, edits_on
from node.text.console import Console, clock, format_count, size
from node.virtual_desktops.x_server import NoDisplayError, virtual_display
from node.volunteering.owners import limit_owner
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
CHUNK_MB: Final = (3, 5)
"""Smaller than the default, so that the demonstration takes less than two minutes."""
TIMING: Final = Timing(2, 3, 3, 12, 199, 1_200, 30, report_slots=3)
"""Epochs of six seconds, because several must pass between the first copy and the first election by work."""
OWNER: Final = 1
PAIRED: Final = 2
"""The numbers of the node that records, and of its owner's second device."""
THIRDS_OFFERED: Final = {0: 1, PAIRED: 2}
"""The nodes with small disks, and how much of the recording fits there. The others have space for all of it."""
COPIES: Final = NODES - 1 - len(THIRDS_OFFERED)
LEADERS: Final = 3
BLOCKS: Final = 6
"""The leaders that work must have elected, and their blocks, before the result is shown."""
ELECTION_S: Final = 300.0
"""The longest wait for them. On a very busy machine, the nodes answer their witnesses too late to earn credit."""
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
        return self.net.nodes[OWNER]

    @property
    def home(self) -> Home:
        """The owner's data directory."""
        return self.owner.home

    @property
    def devices(self) -> tuple[DevNode, DevNode]:
        """The owner's two paired devices."""
        return self.owner, self.net.nodes[PAIRED]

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


async def _has_anchored_head(stage: Demonstration) -> bool:
    """Return whether a head of the running session is in a block. The first takes about as long as three chunks."""
    return any(session["heads"] for session in (await ask_in_thread(stage.home.path, ANCHORS))["sessions"].values())


async def _record(stage: Demonstration, chunks: int) -> tuple[dict[str, Any], float]:
    began = time.monotonic()
    async with _desktop(stage.plan.display) as (name, what):
        stage.console.say(f"Recording {what} for {format_count(chunks, 'full chunk')} of video …")
        progress = stage.console.progress("recorded")
        words = ["record", "--display", name, "--chunk-bytes", ":".join(str(mb * MB) for mb in CHUNK_MB)]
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
                        if len(video) >= chunks and (chunks < CHUNKS or await _has_anchored_head(stage)):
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


def _limit_disks(stage: Demonstration, chunks: int) -> list[str]:
    """Give the nodes unequal space, and describe each offer. A disk cannot be offered in less than gigabytes."""
    offers = [size(node.home.config().replicas_gb * 10**9) for node in stage.net.nodes]
    for number, thirds in THIRDS_OFFERED.items():
        limit = thirds * chunks * max(CHUNK_MB) * MB // 3
        limit_owner(stage.net.nodes[number].home, stage.owner.node, limit)
        offers[number] = size(limit)
    return offers


async def _show(root: Path, console: Console, transport: str | None, chunks: int, *, keep: bool) -> int:
    plan = plan_demonstration(transport)
    if plan.notice:
        console.warn(plan.notice)
    folder = root / "net"
    if folder.exists():
        await trio.to_thread.run_sync(shutil.rmtree, folder)
    console.say(f"Starting {NODES} nodes over {plan.carrier.name.lower()} in {_short(folder)} …")
    folder.mkdir()
    homes = [Home(folder / str(number)) for number in (OWNER, PAIRED)]
    await trio.to_thread.run_sync(create_paired, homes[0], homes[1])
    for home in homes:
        home.write_settings({"replicas_gb": OFFER_GB})
    async with devnet(folder, NODES, plan.carrier, TIMING, rules=RULES_4) as net:
        stage = Demonstration(root, plan, net, console)
        code = await _demonstrate(stage, chunks)
        if keep and code == DONE:
            console.say("The network keeps running. Press Ctrl-C to stop it.")
            await trio.sleep_forever()
    return code


@dataclass(frozen=True, slots=True)
class Proof:
    """The exported files of a session, and what the verifier made of them."""

    bundle: Path
    tampered: Path
    network: Path
    page: Path
    passphrase: str | None
    """For playing the recording in the page; None if it is too large for that."""
    video: Path
    verdict: dict[str, Any]
    caught: list[dict[str, Any]]
    """The faults that were found in the chunk with the flipped bit."""

    @property
    def is_sound(self) -> bool:
        """Whether the verifier accepted the original and rejected the tampered copy."""
        return bool(self.verdict["valid"] and self.verdict["anchored"] == "final" and self.caught)


async def _prove(stage: Demonstration, session: str) -> Proof:
    async def is_final() -> bool:
        anchors = (await ask_in_thread(stage.home.path, ANCHORS))["sessions"].get(session)
        if anchors is None or anchors["state"] != "final":
            return False
        return bool((await stage.ask("verify", session))["anchored"] == "final")

    bundle, video, network, page, phrase_file = (
        stage.root / f"{session[:12]}.{ending}" for ending in ("bundle.tar", "mp4", "network", "html", "passphrase")
    )
    await stage.ask("play", session, "--out", str(video))
    await stage.wait_for("the session's anchors to become final", is_final)
    export = ("export", session, "--anchored", "--out")
    await stage.ask(*export, str(bundle), "--with-chunks")
    fits_page = bundle.stat().st_size <= EMBEDDED_BYTES_MAX * 0.99  # the key needs some space too
    phrase_file.write_text(f"{(passphrase := secrets.token_hex(6))}\n", encoding="ascii")
    playable = ["--playable", "--playable-passphrase-file", str(phrase_file)]
    await stage.ask(*export, str(page), "--in-page", *playable * fits_page)
    shutil.copyfile(stage.home.network, network)
    offline = ("--network", str(network), "--require", "final")
    verdict = await stage.ask("verify", str(bundle), *offline, home=stage.root / "auditor")
    copy, victim = await trio.to_thread.run_sync(_tamper, stage, bundle, SessionId(bytes.fromhex(session)))
    refused = await stage.ask("verify", str(copy), *offline, home=stage.root / "auditor", expected=NO)
    caught = [fault for fault in refused["faults"] if fault["chunk"] == victim]
    return Proof(bundle, copy, network, page, passphrase if fits_page else None, video, verdict, caught)


async def _merge_edits(stage: Demonstration, session: str) -> MergedEdits:
    shown = list[MergedEdits | None]()

    async def is_listed() -> bool:
        return await edits_on(stage.devices[1], session) is not None

    async def have_merged() -> bool:
        shown[:] = [await edits_on(device, session) for device in stage.devices]
        return shown[0] == shown[1]

    await stage.wait_for("the paired device to list the session", is_listed)
    await edit_on_both(stage.devices, session)
    await stage.wait_for("the paired devices' edits to merge", have_merged)
    assert shown[0] is not None
    return shown[0]


async def _wait_for_election(stage: Demonstration, params: Params) -> None:
    async def has_copies() -> bool:
        return all(row["copies"] >= COPIES for row in (await ask_in_thread(stage.home.path, SESSIONS))["sessions"])

    async def has_leaders() -> bool:
        await trio.sleep(POLL_S)  # blocks are slower than polls, and a survey makes a dozen calls
        activity = await survey_activity(stage.net, stage.owner, params)
        return activity.credited_leaders >= min(LEADERS, activity.credited_nodes) and activity.weighted_blocks >= BLOCKS

    await stage.wait_for("the other nodes to store the session", has_copies)
    with trio.move_on_after(ELECTION_S):
        await stage.wait_for("leaders to be elected by their work", has_leaders)


async def _demonstrate(stage: Demonstration, chunks: int) -> int:
    console, params = stage.console, params_of(load_network(stage.home.network)[1].genesis)
    await _wait_until_ready(stage)
    offers = await trio.to_thread.run_sync(_limit_disks, stage, chunks)
    recorded, seconds = await _record(stage, chunks)
    session = recorded["session"]
    console.say("Waiting for final anchors, for the copies, and for the election that follows from them …")
    proof, edits, _ = await run_concurrently(
        partial(_prove, stage, session),
        partial(_merge_edits, stage, session),
        partial(_wait_for_election, stage, params),
    )
    if not proof.is_sound:
        console.warn("the verifier gave a wrong result: keep .run/ and report this")
        return NO
    asker = stage.net.nodes[-1]
    lookup = await ask_in_thread(asker.home.path, LOOKUP, PeerArguments(node=stage.owner.node.hex()))
    activity = await survey_activity(stage.net, stage.owner, params)
    parts = {
        "Recording: the screen is encrypted and signed while it is recorded.": _recording_lines(
            stage, recorded, seconds, proof
        ),
        "DHT: nodes find each other by ID, without a server.": lookup_lines(asker, lookup),
        "Gossip: each node passes blocks and votes on to its peers.": activity.gossip_lines(),
        "CRDT: two of your devices edit the same session, and no edit is lost.": edits.lines(*stage.devices),
        "PoOT consensus: the more a node stores for others, the likelier it leads a block.": activity.election_lines(
            offers
        ),
        "Tor: nodes know each other only by onion addresses.": _transport_lines(stage, activity),
        "Chain: anchors date the recording, and anyone can check that offline.": _chain_lines(proof),
        "Try these next:": _suggestions(stage, session, proof),
    }
    for heading, lines in parts.items():
        console.say("", heading, *(f"  {line}" for line in lines))
    recording = {"session": session, "chunks": recorded["chunks"], "root": recorded["root"]}
    files = {name: str(getattr(proof, name)) for name in ("video", "bundle", "network", "page")}
    anchors = {name: proof.verdict[name] for name in ("anchored", "heads_anchored")}
    setting = {"transport": stage.plan.carrier.name.lower(), "generated": stage.plan.display == GENERATED_DISPLAY}
    shown = {"lookup": lookup, "edits": asdict(edits), **asdict(activity)}
    console.result({**recording, **files, **anchors, **setting, **shown})
    return DONE


def _columns(*rows: tuple[str, str]) -> list[str]:
    return [f"{name:<16} {value}" for name, value in rows]


def _recording_lines(stage: Demonstration, recorded: dict[str, Any], seconds: float, proof: Proof) -> list[str]:
    return _columns(
        ("session", recorded["session"]),
        ("chunks", f"{recorded['chunks']} sealed pieces, including those that are not full"),
        ("bytes in, out", f"{size(recorded['bytes_in'])}, {size(recorded['bytes_out'])}"),
        ("Merkle root", f"{recorded['root']} (one hash over all chunks)"),
        ("time", clock(seconds)),
        ("signer", fingerprint(stage.owner.node)),
        ("playable video", _short(proof.video)),
    )


def _transport_lines(stage: Demonstration, activity: DevnetActivity) -> list[str]:
    recorder = activity.nodes[OWNER]
    address = f"{recorder.node[:ID_DIGITS]} listens on {recorder.address}"
    return [address if stage.plan.carrier is Carrier.TOR else f"not in this run, which uses loopback: {address}"]


def _chain_lines(proof: Proof) -> list[str]:
    def place(anchor: dict[str, Any]) -> str:
        return f"slot {anchor['slot']}, block {anchor['block'][:12]}"

    verdict, fault = proof.verdict, proof.caught[0]
    heads = verdict["heads_anchored"]
    while_recording = [place(anchor) + ": everything recorded until then" for anchor in heads.values()]
    lines = _columns(
        ("opened", place(verdict["opened"])),
        ("head anchored", next(iter(while_recording), "none: the recording was too short")),
        ("closed", f"{place(verdict['closed'])}; longest gap between anchors {verdict['longest_stretch_s']} s"),
        ("verified offline", f"{size(verdict['bytes'])} checked, final; trusting the {verdict['trust']}"),
        ("one bit flipped", f"refused: {fault['chunk']}: {fault['reason']}"),
        ("auditor's page", f"{_short(proof.page)}, which checks the proof in any browser"),
        *[("its passphrase", f"{proof.passphrase}, to play it there")] * bool(proof.passphrase),
    )
    return [*lines, "An anchor is a hash of the recording in a block, and a slot is the time for one block."]


def _suggestions(stage: Demonstration, session: str, proof: Proof) -> list[str]:
    lucid_node, netsim = (_short(Path(sys.executable).with_name(name)) for name in ("lucid-node", "lucid-netsim"))
    where, network = ["--home", _short(stage.home.path)], ["--network", _short(proof.network)]
    trail = _short(stage.root / f"{session[:12]}.jsonl")
    has_trail = stage.plan.display != GENERATED_DISPLAY
    suggestions = [
        *[["xdg-open", _short(proof.page)]] * bool(shutil.which("xdg-open")),
        [lucid_node, "verify", _short(proof.bundle), *network, "--signer", fingerprint(stage.owner.node)],
        [lucid_node, "verify", _short(proof.tampered), *network],
        [lucid_node, "sessions", *where],
        *[[lucid_node, "extract", session[:12], "--stream", "audit", "--out", trail, *where]] * has_trail,
        [netsim, "list"],
    ]
    return [shlex.join(words) for words in suggestions]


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
        prog="./lucid run", description="Start five nodes in .run/, record a session, and show each part at work."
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
