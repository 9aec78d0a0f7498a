"""The checks of the messages between a process and its children."""

import pytest

from consensus.encoding import MalformedError
from node.access.children import IdleLimit, VisitOrder, VisitSession, expect_message
from node.exits import UnavailableError
from node.runtime.worker_frames import WorkerCall
from pipeline.child_channel import connected_child
from pipeline.child_messages import FRAME_BYTES_MAX, ChildFailure, ChildProgress, dump_message, take_message
from pipeline.video.sharp import TileReport

KINDS = ChildProgress, ChildFailure, IdleLimit, TileReport, VisitOrder


@pytest.mark.parametrize("is_binary", [False, True])
def test_message_is_taken_only_once_it_is_complete(is_binary):
    call = WorkerCall(1, "verb", ("two\nlines", [3]))
    unread, taken = bytearray(), []
    for byte in 2 * (data := dump_message(call, is_binary=is_binary)):
        unread.append(byte)
        taken.append(take_message(unread, [WorkerCall], is_binary=is_binary))
    assert (taken, unread) == (2 * [*[None] * (len(data) - 1), call], b"")


def test_messages_and_fields_of_a_later_release_are_ignored():
    unread = bytearray(b'{"later": 1}\n{"idle": "5", "later": 1}\n[1, 2, 3]\n')
    assert [take_message(unread, KINDS) for _ in range(3)] == [IdleLimit(5), ChildProgress(1, 2), None]


@pytest.mark.parametrize(
    "line",
    [
        b"Traceback",
        b"[1]",
        b'[1, "2"]',
        b"[true, 2]",
        b'{"idle": 5}',
        b'{"idle": "soon"}',
        b'{"error": "x", "error_values": []}',
        b'{"device": "00"}',
        b'{"frames_with_tiles": 1, "disagreements": [[1, 2, 3, null]]}',
        b'{"frames_with_tiles": 1, "disagreements": [7]}',
    ],
)
def test_invalid_message_is_rejected(line):
    with pytest.raises(MalformedError):
        take_message(bytearray(line + b"\n"), KINDS)


def test_oversized_frame_is_rejected_before_it_has_arrived():
    with pytest.raises(MalformedError, match="size limit"):
        take_message(bytearray((FRAME_BYTES_MAX + 1).to_bytes(4, "big")), [WorkerCall], is_binary=True)


@pytest.mark.parametrize(
    ("output", "reason", "error_id"),
    [
        ('{"session": "cut off', "it has gone", None),
        ('{"session": 1}\n', "VisitSession.session is not str", None),
        ('{"error": "no space", "error_id": "disk_full", "error_values": {}, "code": 3}\n', "no space", "disk_full"),
    ],
)
async def test_listener_gets_an_error_from_a_child_that_does_not_answer_properly(output, reason, error_id):
    async with connected_child(["printf", "%s", output]) as (_, channel):
        with pytest.raises(UnavailableError, match=reason) as raised:
            await expect_message(channel, "it has gone", VisitSession)
    assert raised.value.error_id == error_id
