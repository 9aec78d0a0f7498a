"""Visit files for tests, signed as the owner of a desktop signs them."""

import json
import subprocess
from collections.abc import Sequence
from dataclasses import replace
from functools import cache
from typing import Any, Final

from blake3 import blake3

from consensus.ids import Digest, Millis, Network, SessionId
from consensus.signing import KeyPair
from pipeline.proofs.delivery import (
    CHAT_TAG,
    STATEMENT_TAG,
    Delivery,
    ReceiptClaim,
    SeenFrames,
    ViewReceipt,
    receipt_message,
    sign_delivery,
    tagged_box,
)
from pipeline.video.boxes import frame, segment_header, split_access_unit, split_fragment, time_of

OWNER: Final = KeyPair.from_seed(b"o" * 32)
GUEST: Final = KeyPair.from_seed(b"g" * 32)
SESSION: Final = SessionId(b"s" * 32)
NETWORK: Final = Network(bytes(32))
STARTED: Final = Millis(1_800_000_000_000)


@cache
def encoded(width: int, height: int, start_ms: int = 0) -> tuple[bytes, list[bytes]]:
    """Return the header and six H.264 frames of a test pattern, 500 ms apart. Every third is a keyframe."""
    source = ["-f", "lavfi", "-i", f"testsrc=size={width}x{height}:rate=2:duration=3", "-pix_fmt", "yuv420p"]
    encoder = ["-c:v", "libx264", "-preset", "ultrafast", "-qp", "45", "-g", "3", "-x264-params", "aud=1"]
    output = ["-bsf:v", "filter_units=remove_types=6", "-f", "h264", "-"]  # without x264's long settings text
    command = ["ffmpeg", "-v", "error", "-nostdin", *source, *encoder, *output]
    stream = subprocess.run(command, check=True, capture_output=True).stdout
    units = [split_access_unit(unit) for unit in stream.split(b"\0\0\1\x09")[1:]]
    frames = [frame(n + 1, start_ms + 500 * n, picture, key=key) for n, (_, picture, key) in enumerate(units)]
    return segment_header(units[0][0], width, height), frames


def digest_of(items: Sequence[bytes]) -> Digest:
    return Digest(blake3(b"".join(blake3(item).digest() for item in items)).digest())


def chat(number: int, text: str, sender: str = "owner", name: str = "") -> bytes:
    line = {"n": number, "at": STARTED + 1000 * number, "from": sender, "name": name, "text": text}
    return tagged_box(CHAT_TAG, json.dumps(line).encode())


def receipt(frames: Sequence[bytes], claim: ReceiptClaim, signer: KeyPair = GUEST) -> ViewReceipt:
    seen = SeenFrames(SESSION, time_of(frames[0]), time_of(frames[-1]), len(frames), digest_of(frames))
    return ViewReceipt(0, claim, seen, signer.sign(claim.domain, NETWORK, receipt_message(seen)))


def block(number: int, video: bytes, content: Sequence[bytes], signer: KeyPair = OWNER, **changed: Any) -> list[bytes]:
    """Return items followed by their statement. `video` is the header, and `changed` overrides fields."""
    frames = [item for item in content if item[4:8] == b"moof"]
    statement = Delivery(
        session=SESSION,
        network=NETWORK,
        owner=signer.public,
        guest=GUEST.public,
        by_link=True,
        started=STARTED,
        connection=STARTED,
        number=number,
        header=Digest(blake3(video).digest() if frames else bytes(32)),
        keyframe=bool(frames) and split_fragment(frames[0])[2],
        items=len(content),
        digest=digest_of(content),
        receipts=(),
    )
    return [*content, tagged_box(STATEMENT_TAG, sign_delivery(replace(statement, **changed), signer))]


def visit(text: str = "Hello") -> list[list[bytes]]:
    """Return the headers and blocks of a visit with 12 frames, two chat lines, a change of size and a reconnection."""
    (small, first), (large, second) = encoded(64, 48), encoded(96, 64, 3000)
    greeting, again = chat(0, text), STARTED + 4000
    return [
        block(0, small, [greeting]),
        [small],
        block(1, small, first[:2]),
        block(2, small, [chat(1, "Grüße", GUEST.public.hex(), "Ann"), first[2]]),
        block(3, small, [], receipts=(receipt(first[:3], ReceiptClaim.SHOWN),)),
        block(4, small, first[3:]),
        [large],
        block(5, large, second[:3], receipts=(receipt(second[:2], ReceiptClaim.RECEIVED),)),
        block(0, large, [greeting, *second[3:]], connection=again),
    ]


def joined(parts: Sequence[Sequence[bytes]]) -> bytes:
    return b"".join(box for part in parts for box in part)
