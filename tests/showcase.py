"""A data directory as it looks after some weeks of use, for the tests of the web UI and the manual's pictures.

The sessions are signed and sealed with the directory's own keys. Their screens are drawn, and all people are invented.
"""

import subprocess
import time
from dataclasses import dataclass, replace
from functools import cache
from io import BytesIO

from PIL import Image, ImageDraw, ImageFont

from consensus.ids import Digest, Millis, NodeId
from consensus.signing import KeyPair
from node.home.data_directory import Home
from node.sessions.calls import ANNOTATE, AnnotateArguments
from node.sessions.local_fallback import NodeCaller
from node.sessions.open_home import open_store
from node.store.chunks.files import ChunkFiles
from node.wallet.vault import Secrets
from pipeline.proofs import wording
from pipeline.proofs.link_guests import link_guest_incident
from pipeline.proofs.manifest import Head, Participant, Role, consent
from pipeline.sealing.chunk import Bounds
from pipeline.sources.activity.audit_buffer import line
from pipeline.stream import Stream
from tests.node.sessions.stored_sessions import store_session
from tests.pipeline.sessions import Made, seal, seed, terms, told

SIZE = (1280, 720)
FRAMES = 6
HOUR_MS = 3_600_000


@dataclass(frozen=True)
class Visit:
    """What one session shows."""

    label: str
    guests: tuple[str, ...]
    minutes: int
    window: str
    desktop: str
    paper: str
    lines: tuple[str, ...]


VISITS = (
    Visit("", ("Ann",), 14, "Printers", "#2f5d8a", "#f4f5f7", ("Office printer", "Status: paused", "3 jobs waiting")),
    Visit(
        "Server upgrade",
        (),
        42,
        "Terminal",
        "#3b3f4a",
        "#101418",
        ("$ sudo apt upgrade", "Reading package lists...", "14 upgraded, 0 newly installed", "$ systemctl status db"),
    ),
    Visit(
        "Invoice run, December",
        ("Bob", "Chen"),
        25,
        "Invoices",
        "#2e7d5b",
        "#ffffff",
        ("INV-004711   Müller GmbH   $12,500.00", "INV-004712   Kowalski   $830.00", "INV-004713   Okafor   $2,140.00"),
    ),
    Visit(
        "", (), 6, "Mail", "#7a4a8c", "#fbf9fd", ("Re: delivery dates", "Dear Ms Okafor,", "Thank you for your call.")
    ),
    Visit(
        "Contract review",
        ("Dara",),
        58,
        "Lease agreement",
        "#b5542e",
        "#fffaf0",
        ("Lease agreement", "7. Notice period", "Either party may give three", "months' notice in writing."),
    ),
)


def screen(visit: Visit, shown: int) -> Image.Image:
    """Draw a desktop with one window, which has the first lines of its text."""
    picture = Image.new("RGB", SIZE, visit.desktop)
    draw = ImageDraw.Draw(picture)
    draw.rectangle((0, 0, SIZE[0], 30), "#16181c")
    draw.rounded_rectangle((130, 90, 1150, 660), 12, visit.paper)
    draw.rounded_rectangle((130, 90, 1150, 150), 12, "#d5d9df", corners=(True, True, False, False))
    draw.text((160, 102), visit.window, "#1a1f26", ImageFont.truetype("DejaVuSans.ttf", 30))
    ink = "#c9f0d0" if visit.paper < "#8" else "#1a1f26"
    for row, text in enumerate(visit.lines[:shown]):
        draw.text((170, 200 + 80 * row), text, ink, ImageFont.truetype("DejaVuSans.ttf", 40))
    return picture


@cache
def film(visit: Visit) -> bytes:
    """Return the visit's video, as a fragmented MP4 with a few frames."""
    frames = BytesIO()
    for number in range(FRAMES):
        screen(visit, number + 1).save(frames, "PPM")
    source = ["-f", "image2pipe", "-framerate", f"{FRAMES}/{60 * visit.minutes}", "-i", "-"]
    codec = ["-c:v", "libx264", "-preset", "veryfast", "-bf", "0", "-g", "2", "-pix_fmt", "yuv420p"]
    container = ["-movflags", "frag_keyframe+empty_moov+default_base_moof", "-f", "mp4", "-"]
    command = ["ffmpeg", "-v", "error", *source, *codec, *container]
    return subprocess.run(command, input=frames.getvalue(), capture_output=True, check=True).stdout


def guest_keys(name: str, session: str) -> KeyPair:
    """Return a guest's keys. A guest by link has new ones in every session."""
    return KeyPair.from_seed(seed(f"{name} in {session}"))


def _trail(visit: Visit, name: str, started: int, ended: int) -> bytes:
    events = [line("start", Millis(started), display=":0")]
    for number, guest in enumerate(visit.guests, 1):
        at, node = started + 20_000 * number, guest_keys(guest, name).public.hex()
        events += [
            line("guest", Millis(at), node=node, watches=False),
            line("name", Millis(at + 100), node=node, name=guest),
            line("allow", Millis(at + 9_000), node=node, right="mouse"),
            line("chat", Millis(at + 15_000), node=node, text="I can see your screen now."),
        ]
    events.append(line("focus", Millis(started + 120_000), **{"class": visit.window}, pid=7))
    events.append(line("key", Millis(started + 150_000), w=500, n={"char": 24}, m={}))
    return b"".join([*events, line("end", Millis(ended))])


def sealed_visit(secrets: Secrets, visit: Visit, name: str, started: int) -> Made:
    """Seal a visit as a session of these keys."""
    base = terms(name, bounds=Bounds(1 << 20, 1 << 21, 300_000))
    opening = replace(base.opening, identity=NodeId(secrets.identity.public), started=Millis(started))
    opening = replace(opening, codec=str(wording.H264), recorder=str(wording.RECORDER))
    of = replace(base, opening=opening, identity=secrets.identity, secret=secrets.session_secret(0, opening.session))
    ended = Millis(started + 60_000 * visit.minutes)
    made = seal(of, {Stream.VIDEO: [film(visit)], Stream.AUDIT: [_trail(visit, name, started, ended)]})
    chunks = [replace(chunk, first=Millis(started), last=ended) for chunk in made.chunks]
    head = Head(opening.session, 0, ended, Digest(bytes(32)), tuple(chunk.leaf() for chunk in chunks), ())
    guests = [guest_keys(guest, name) for guest in visit.guests]
    agreed = consent(opening.session, opening.policy, opening.started)
    return told(
        of,
        [head],
        chunks,
        made.files,
        ended=ended,
        participants=tuple(
            Participant(Role.CLIENT, keys.public, keys.sign("consent", opening.network, agreed)) for keys in guests
        ),
        incidents=tuple(link_guest_incident(NodeId(keys.public), opening.started) for keys in guests),
    )


async def store_visits(home: Home, secrets: Secrets, starts: list[int]) -> list[str]:
    """Store one of VISITS after the other at these times, and return the sessions' IDs. No daemon may run."""
    sessions = []
    async with open_store(home) as store:
        for number, started in enumerate(starts):
            made = sealed_visit(secrets, VISITS[number % len(VISITS)], f"visit {number}", started)
            for chunk in made.chunks:
                ChunkFiles(home.chunks).put(chunk.file, memoryview(made.read(chunk)))
            await store_session(store, made)
            sessions.append(made.opening.session.hex())
    return sessions


def label_visits(home: Home, sessions: list[str], passphrase_file: str | None = None) -> None:
    """Give the sessions of `store_visits` their labels. Blocks."""
    caller = NodeCaller(home, passphrase_file)
    for first, visit in enumerate(VISITS):
        if visit.label and (chosen := sessions[first :: len(VISITS)]):
            caller.ask(ANNOTATE, AnnotateArguments(sessions=chosen, action="label", text=visit.label))


def recent_starts(count: int) -> list[int]:
    """Return start times from an hour ago backwards, about three a day."""
    now = time.time_ns() // 1_000_000
    return [
        now - HOUR_MS * (1 + 24 * (number // 3) + 2 * (number % 3)) - 420_000 * (number % 7) for number in range(count)
    ]
