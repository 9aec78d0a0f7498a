"""The catalogue of what may enter a session's unencrypted records."""

import ast
import errno
import struct
from pathlib import Path

import pytest

from consensus.ids import Millis
from pipeline.proofs import wording
from pipeline.proofs.wording import Wording, is_wording, join_reasons, public_part, wording_of
from pipeline.sources.encoding.encoders import ENCODERS
from pipeline.sources.messages import MessageKind, ScreenMessage
from pipeline.sources.portal.pipewire import FROZEN
from pipeline.sources.portal.screen import NO_PICTURE
from pipeline.stream import Stream

ROOT = Path(__file__).parents[2]
SECRET = "Salaries"


def test_every_template_accepts_numbers_and_nothing_else() -> None:
    templates = [value for value in vars(wording).values() if isinstance(value, wording._Template)]
    assert len(templates) > 15
    for template in templates:
        assert is_wording(template(2, 2, 2))
        with pytest.raises((TypeError, ValueError, KeyError)):
            template(SECRET, SECRET, SECRET)


def test_secret_at_any_word_of_any_entry_is_refused() -> None:
    for entry in wording._catalogue:
        words = entry.split(" ")
        for at in range(len(words) + 1):
            text = " ".join([*words[:at], SECRET, *words[at:]])
            with pytest.raises(ValueError, match="not fixed wording"):
                Wording(text)
            assert SECRET not in public_part(text, wording.FAILED)


@pytest.mark.parametrize(
    ("message", "public"),
    [
        (f"screen sharing could not be started again: {SECRET}", "screen sharing could not be started again"),
        (f"the screen is locked; {SECRET}; a monitor has changed", "the screen is locked"),
        (f"{SECRET}: the screen is locked", wording.FAILED),
        (f"the screen is locked\n{SECRET}", wording.FAILED),
        ("the screen is locked; ", "the screen is locked"),
        ("", wording.FAILED),
        ("the screen is locked; " * 500, "; ".join(["the screen is locked"] * 45)),
        (NO_PICTURE.format(SECRET), "the desktop allowed screen sharing but sends no picture"),
        (FROZEN, FROZEN),
    ],
    ids=range(9),
)
def test_only_the_fixed_start_of_a_message_is_public(message: str, public: str) -> None:
    assert public_part(message, wording.FAILED) == public


def test_error_of_the_system_is_described_by_its_number() -> None:
    error = OSError(errno.EACCES, SECRET, f"/home/{SECRET}")
    assert wording_of(error, wording.FAILED) == "the operating system reported an error: Permission denied"
    assert wording_of(OSError(9999, SECRET), wording.FAILED) == wording.FAILED


def test_every_stream_can_be_named() -> None:
    assert dict(enumerate(wording.STREAM_NAMES)) == {stream.value: stream.name.lower() for stream in Stream}


def test_every_encoder_can_be_named() -> None:
    for encoder in ENCODERS:
        assert is_wording(f"H.264 by {encoder.name} in fragmented MP4, 15 fps; AAC of the mic")


def test_numbers_are_written_as_in_released_recordings() -> None:
    assert wording.KILLED(9).endswith(" by SIGKILL")
    assert wording.KILLED(40).endswith(" by 40")
    assert wording.RUNNING_SINCE(Millis(86_400_000)).startswith(
        "this virtual desktop has run since 1970-01-02 00:00:00"
    )
    assert wording.CHUNK_LOST(Stream.SOUND, 3).startswith("sound/3 was lost")
    assert wording.LINK_GUEST(1).startswith(f"guest {'0' * 63}1 came by link: ")


def test_reasons_that_do_not_fit_a_gap_are_left_out_whole() -> None:
    reasons = [wording.BLACK, wording.BLACK, wording.SHARING_EXTENDED, wording.NOT_ENDED, wording.PAUSED]
    assert join_reasons(reasons) == f"{wording.BLACK}; {wording.SHARING_EXTENDED}; {wording.PAUSED}"


def test_released_recorder_reads_the_fixed_wording_last() -> None:
    """It signs the last text that it has read. A write of up to 4,096 bytes reaches it in one piece."""
    data = ScreenMessage(MessageKind.LOST, 0, wording.BLACK.encode(), detail=SECRET.encode() * 1000).pack()
    assert len(data) <= 4096
    while data:
        kind, _, _, length = struct.unpack_from(">BBQI", data)
        assert kind == 3
        body, data = data[14 : 14 + length], data[14 + length :]
    assert body == wording.BLACK.encode()


def test_only_known_modules_create_records_with_text() -> None:
    """These records hold `str`, because they are also decoded. Their creators take a `Wording`."""
    records = {"Opening", "Manifest", "GapNote", "Incident", "Note", "Deletion", "Published"}
    creators = set()
    for file in [*(ROOT / "node").rglob("*.py"), *(ROOT / "pipeline").rglob("*.py")]:
        source = file.read_text()
        if "pipeline.proofs" in source and any(f"{name}(" in source for name in records):
            calls = (node.func for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Call))
            creators |= {(file.stem, call.id) for call in calls if getattr(call, "id", "") in records}
    assert creators == {
        ("recorder", "Opening"),
        ("session", "Manifest"),
        ("writer", "GapNote"),
        ("manifest", "Incident"),
        ("manifest", "Note"),
        ("policy", "Incident"),
        ("recovery", "Manifest"),
        ("recovery", "GapNote"),
        ("recovery", "Note"),
        ("deletion", "Deletion"),
        ("device_notes", "Published"),
    }
