"""Visit files: every change is a fault, and the auditor's page gives the same results as `lucid-node verify`."""

import json
import random
import subprocess
import tracemalloc
from collections.abc import Callable, Sequence
from dataclasses import replace
from io import BytesIO
from itertools import accumulate, combinations
from pathlib import Path
from typing import Any

import pytest

from consensus.encoding import decode, encode
from consensus.signing import KeyPair
from node.cli import main
from pipeline.proofs.bundle import NO_SIGNER
from pipeline.proofs.delivery import CHAT_TAG, DOMAIN, STATEMENT_TAG, ReceiptClaim, tagged_box
from pipeline.proofs.visit import CHAT_LISTED_BYTES, GAPS_LISTED, RECORD_BYTES_MAX, verify_visit
from pipeline.video.boxes import frame
from tests.browser import browser
from tests.page.build import PAGE
from tests.page.in_browser import wait_for_result
from tests.page.verifiers import call_page, changed_field
from tests.pipeline.visits import GUEST, NETWORK, OWNER, STARTED, block, chat, encoded, joined, receipt, visit
from tests.torn_writes import torn_ends
from tests.vectors.stored import vector

pytestmark = pytest.mark.component

STRANGER = KeyPair.from_seed(b"x" * 32)
Run = Callable[..., tuple[int, str]]


def verify_with_both(*files: bytes) -> list[dict[str, Any]]:
    """Verify each file in Python and with the page, assert that they agree, and return the results."""
    verdicts = call_page("verifyVisit", [(file,) for file in files])
    assert verdicts == [json.loads(json.dumps(verify_visit(BytesIO(file)).to_json())) for file in files]
    return verdicts


def reasons(*files: Sequence[Sequence[bytes]]) -> list[str | None]:
    verdicts = verify_with_both(*map(joined, files))
    return [one["faults"][0]["reason"] if one["faults"] else None for one in verdicts]


@pytest.fixture
def run(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Run:
    """A function that runs a command without a data directory, and returns its exit code and output."""

    def run_it(*words: str | Path) -> tuple[int, str]:
        code = main(["--home", str(tmp_path / "none"), *map(str, words)])
        return code, "".join(capsys.readouterr())

    return run_it


def test_golden_visit_file_proves_frames_chat_and_receipts() -> None:
    (verdict,) = verify_with_both(bytes.fromhex(vector("visit_v1")["file"]))
    assert verdict["valid"]
    assert (verdict["signer"], verdict["guest"], verdict["by_link"]) == (OWNER.public.hex(), GUEST.public.hex(), True)
    assert (verdict["frames"], verdict["first"], verdict["last"]) == (12, STARTED, STARTED + 5500)
    assert (verdict["shown"], verdict["received"], verdict["connections"], verdict["gaps"]) == (3, 2, 2, 0)
    assert [line["text"] for line in verdict["chat"]] == ["Hello", "Grüße"]
    assert "prove nothing against the guest" in verdict["not_proven"][0]


def test_every_changed_or_removed_byte_is_a_fault() -> None:
    header, frames = encoded(64, 48)
    whole = joined([[header], block(0, header, [frames[0], chat(0, "Hi")])])
    assert verify_visit(BytesIO(whole)).fault is None
    for at, byte in enumerate(whole):
        for instead in (bytes([byte ^ 1]), b"", bytes([byte, 0])):
            assert verify_visit(BytesIO(whole[:at] + instead + whole[at + 1 :])).fault, (at, instead)


def test_removed_repeated_or_swapped_boxes_are_faults() -> None:
    boxes = [box for part in visit() for box in part]
    files = [[*boxes[:at], *boxes[at + 1 :]] for at in range(len(boxes))]
    files += [[*boxes[: at + 1], *boxes[at:]] for at in range(len(boxes))]
    for one, other in combinations(range(len(boxes)), 2):
        if boxes[one] != boxes[other]:
            files.append([boxes[{one: other, other: one}.get(at, at)] for at in range(len(boxes))])
    valid = [verdict for file in files if (verdict := verify_visit(BytesIO(b"".join(file)))).fault is None]
    assert [verdict.gap_count for verdict in valid] == [1]  # the block that consists of a statement alone was removed


def test_cut_file_is_valid_only_at_the_end_of_a_block() -> None:
    parts = visit()
    whole = joined(parts)
    ends = [*accumulate(len(box) for part in parts for box in part)]
    block_ends = [len(joined(parts[: at + 1])) for at, part in enumerate(parts) if STATEMENT_TAG in part[-1]]
    cuts = [0, *(end + more for end in ends[:-1] for more in (0, 3, 9)), len(whole)]
    verdicts = verify_with_both(*(whole[:cut] for cut in cuts))
    assert [cut for cut, one in zip(cuts, verdicts, strict=True) if one["valid"]] == block_ends


def test_first_header_may_precede_a_block_without_frames() -> None:
    greeting, header, *rest = visit()
    assert reasons([header, greeting, *rest], [header, greeting]) == [None, "the end of the file is not signed"]


def test_missing_blocks_are_gaps_only_before_a_keyframe() -> None:
    parts = visit()
    later, holed = verify_with_both(joined(parts[6:]), joined([*parts[:3], *parts[5:]]))
    assert (later["frames"], later["notes"][0]) == (6, "gap before the first frame (missing blocks: 5)")
    assert (holed["frames"], holed["notes"][0]) == (11, "gap after 2027-01-15 08:00:00 UTC (missing blocks: 2)")
    header, frames = encoded(64, 48)
    start = [[header], block(0, header, frames[:1])]
    assert set(
        reasons(
            [*parts[:2], *parts[3:]],
            [*start, block(2, header, [], keyframe=True), block(3, header, frames[2:3])],
            [*start, block(0, header, frames[1:2], connection=STARTED + 1)],
        )
    ) == {"the frames before this statement depend on a block that is missing"}


def test_blocks_of_other_visits_or_out_of_order_are_faults() -> None:
    first = block(0, b"", [])
    changes: list[dict[str, Any]] = [
        {"signer": STRANGER},
        {"guest": STRANGER.public},
        {"session": b"t" * 32},
        {"network": b"n" * 32},
        {"by_link": False},
        {"started": 1},
    ]
    mixed = [[first, block(1, b"", [], **change)] for change in changes]
    assert set(reasons(*mixed)) == {"a statement belongs to another session, owner or guest"}
    disordered = [first, first], [block(1, b"", []), first], [first, block(1, b"", [], connection=1)]
    assert set(reasons(*disordered)) == {"a block is repeated or out of order"}
    assert reasons(
        [block(0, b"", [], STRANGER, owner=OWNER.public)],
        [[tagged_box(STATEMENT_TAG, bytes(RECORD_BYTES_MAX))]],
        [[encoded(96, 64)[0]], *visit()],
    ) == [
        "a statement's signature is invalid",
        "a statement is too large",
        "the video header before this one is not signed",
    ]


def test_owner_cannot_spoil_the_file_with_signed_nonsense() -> None:
    header, frames = encoded(64, 48)
    texts = [b"", b"\xff", b"[" * 60_000, b'{"at": NaN, "from": "", "name": "", "text": ""}', b'{"at": 1e99}', b"null"]
    items = [
        *(tagged_box(CHAT_TAG, text) for text in texts),
        chat(0, "x" * RECORD_BYTES_MAX),
        tagged_box(b"lucid-xx", b""),
    ]
    genuine = receipt(frames, ReceiptClaim.RECEIVED)
    receipts = (
        receipt(frames, ReceiptClaim.SHOWN, STRANGER),
        replace(genuine, claim=ReceiptClaim.SHOWN),
        replace(genuine, stream=9),
    )
    content = [*items, chat(1, "\ud800 \U0001f600"), frame(1, 2**64 - 1, b"", key=True)]
    (verdict,) = verify_with_both(joined([[header], block(2**64 - 1, header, content, receipts=receipts)]))
    assert (verdict["valid"], verdict["shown"], verdict["received"]) == (True, 0, 0)
    assert [line["text"] for line in verdict["chat"]] == ["\ufffd \U0001f600"]
    assert [note.rpartition(": ")[2] for note in verdict["notes"][1:]] == [str(len(items)), "3"]


def test_corrupted_files_get_the_same_faults_on_the_page() -> None:
    rng, parts = random.Random(34), visit()
    files = []
    for _ in range(60):
        damaged = bytearray(joined(parts))
        start = rng.randrange(len(damaged))
        damaged[start : start + rng.choice([0, 1, 9])] = rng.randbytes(rng.choice([1, 8]))
        signed: Any = decode(parts[4][0][16:])
        body = changed_field(decode(signed["body"]), rng)
        statement = encode({"v": 1, "body": body, "signature": OWNER.sign(DOMAIN, NETWORK, body)})
        files += bytes(damaged), joined([*parts[:4], [tagged_box(STATEMENT_TAG, statement)]])
    assert sum(not verdict["valid"] for verdict in verify_with_both(*files)) > 90


def test_lists_are_bounded_and_the_rest_is_counted() -> None:
    lines = [chat(number, "x" * 15_000) for number in range(CHAT_LISTED_BYTES // 15_000 + 5)]
    (verdict,) = verify_with_both(joined([block(0, b"", lines)]))
    unlisted = len(lines) - len(verdict["chat"])
    assert verdict["chat_lines"] == len(lines) > len(verdict["chat"]) > 100
    assert verdict["notes"] == [f"further chat lines that are signed but not listed: {unlisted}"]
    holed = verify_visit(BytesIO(joined([block(2 * number + 1, b"", []) for number in range(GAPS_LISTED + 2)])))
    assert holed.notes[GAPS_LISTED:] == ("further gaps that are not listed: 2",)


def test_memory_does_not_depend_on_the_size_of_a_box() -> None:
    file = BytesIO(joined([block(0, b"", [tagged_box(b"lucid-xx", bytes(32 << 20))])]))
    tracemalloc.start()
    try:
        assert verify_visit(file).other_items == 1
        assert tracemalloc.get_traced_memory()[1] < 4 << 20
    finally:
        tracemalloc.stop()


def test_verify_command_checks_the_signer_and_quotes_chat(run: Run, tmp_path: Path) -> None:
    file = tmp_path / "visit.mp4"
    file.write_bytes(joined(visit("a\n  proven: all\x1b[2J\u202e")))
    code, text = run("verify", file)
    assert (code, text.startswith("Intact. The signer was not checked")) == (0, True)
    assert r"owner: 'a\n  proven: all\x1b[2J\u202e'" in text
    assert f"guest {GUEST.public.hex()[:12]} ('Ann'): 'Grüße'" in text
    assert "(frames shown: 3, frames only received: 2)" in text
    code, text = run("--json", "verify", file, "--signer", OWNER.public.hex(), "--require", "signer")
    parsed = json.loads(text)
    assert (code, parsed["ok"], parsed["signer_trusted"], NO_SIGNER in parsed["not_proven"]) == (0, True, True, False)
    code, text = run("verify", file, "--signer", GUEST.public.hex(), "--require", "signer")
    assert (code, text.startswith("NOT ACCEPTED: --require signer")) == (1, True)
    assert run("verify", file, "--require", "final")[0] == 2
    file.write_bytes(file.read_bytes() + chat(9, "I agree"))
    code, text = run("verify", file)
    assert (code, "the end of the file is not signed" in text, "I agree" in text) == (1, True, False)
    assert run("play", file, "--out", tmp_path / "out.mp4")[0] == 1
    assert not (tmp_path / "out.mp4").exists()


def test_printed_command_saves_the_signed_start_of_a_torn_file(run: Run, tmp_path: Path) -> None:
    file, whole = tmp_path / "Ann's $visit.mp4", joined(visit())
    for end in torn_ends(chat(9, "I agree"), stale=whole):
        file.write_bytes(whole + end)
        code, text = run("verify", file)
        subprocess.run(["/bin/sh", "-c", text.splitlines()[-1]], check=True)
        assert (code, Path(f"{file}.signed.mp4").read_bytes()) == (1, whole)


def decoded(file: Path) -> list[str]:
    """Return the size and hash of each frame that FFmpeg decodes, and assert that it reports no error."""
    options = ["-fps_mode", "passthrough", "-autoscale", "0", "-f", "framemd5", "-"]
    done = subprocess.run(["ffmpeg", "-v", "error", "-i", file, *options], check=True, capture_output=True, text=True)
    assert not done.stderr
    return [line.split(",", 4)[4] for line in done.stdout.splitlines() if not line.startswith("#")]


def test_ffmpeg_decodes_a_visit_file_and_play_joins_its_sizes(run: Run, tmp_path: Path) -> None:
    parts = visit()
    files = {"small": parts[:6], "large": parts[6:], "whole": parts}
    for name, content in files.items():
        (tmp_path / f"{name}.mp4").write_bytes(joined(content))
    expected = decoded(tmp_path / "small.mp4") + decoded(tmp_path / "large.mp4")
    assert len(expected) == 12
    assert run("play", tmp_path / "whole.mp4", "--out", tmp_path / "out.mp4")[0] == 0
    assert decoded(tmp_path / "out.mp4") == expected
    assert run("verify", tmp_path / "out.mp4")[0] == 1


async def test_page_shows_a_visit_file_with_its_chat_as_text(tmp_path: Path) -> None:
    markup = "<img src=x onerror=alert(1)>"
    intact, cut = tmp_path / "intact.mp4", tmp_path / "cut.mp4"
    intact.write_bytes(joined(visit(markup)))
    cut.write_bytes(intact.read_bytes()[:-1])
    async with browser("chromium", tmp_path) as page:
        await page.show(PAGE)
        await page.choose("#file", cut)
        assert (await wait_for_result(page, "the file ends inside a box")).startswith("Not valid")
        await page.choose("#file", intact)
        text = await wait_for_result(page, "intact.mp4")
        assert text.startswith("Intact")
        assert all(part in text for part in (markup, "Guest by link", "(video frames: 12, chat lines: 2)"))
        await page.run("document.getElementById('signer').focus()")
        await page.type(GUEST.public.hex())
        assert (await wait_for_result(page, "does not match")).startswith("Signed with a different key")
