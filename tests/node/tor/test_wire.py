"""Parsing of control protocol replies: arbitrary packet boundaries and malformed input."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.tor.wire import REPLY_BYTES_MAX, ControlProtocolError, ControlReply, ReplyParser, event_of, line_of, pairs

TEXT = st.text(st.characters(blacklist_characters="\r\n\0", blacklist_categories=["Cs"]), max_size=20)
CODES = st.integers(100, 999)
LINES = st.lists(st.tuples(TEXT, st.none() | st.lists(TEXT, max_size=3)), max_size=4)


def encode_reply(code: int, lines: list[tuple[str, list[str] | None]], last: str) -> bytes:
    out = ""
    for text, block in lines:
        out += f"{code}{'-' if block is None else '+'}{text}\r\n"
        if block is not None:
            out += "".join(f"{'.' if line.startswith('.') else ''}{line}\r\n" for line in block) + ".\r\n"
    return f"{out}{code} {last}\r\n".encode()


@given(st.lists(st.tuples(CODES, LINES, TEXT), max_size=3), st.integers(1, 50))
def test_parsing_is_independent_of_packet_boundaries(
    replies: list[tuple[int, list[tuple[str, list[str] | None]], str]], piece: int
) -> None:
    data = b"".join(encode_reply(*reply) for reply in replies)
    parser = ReplyParser()
    read = [reply for at in range(0, len(data), piece) for reply in parser.feed(data[at : at + piece])]
    assert [(reply.code, *reply.lines) for reply in read] == [
        (code, *(text for text, _ in lines), last) for code, lines, last in replies
    ]
    for reply, (_, lines, _last) in zip(read, replies, strict=True):
        assert reply.data == {at: "\n".join(block) for at, (_, block) in enumerate(lines) if block is not None}


@given(
    st.lists(st.binary(max_size=40) | st.sampled_from([b"250 OK\r\n", b"250+a\r\n", b".\r\n", b"650-"]), max_size=20)
)
def test_arbitrary_input_yields_replies_or_protocol_error(pieces: list[bytes]) -> None:
    parser = ReplyParser()
    try:
        for piece in pieces:
            for reply in parser.feed(piece):
                assert isinstance(reply, ControlReply)
                assert 100 <= reply.code <= 999
    except ControlProtocolError:
        pass


@pytest.mark.parametrize(
    "data", [b"SSH-2.0-x\r\n", b"HTTP/1.1 400 Bad\r\n", b"\r\n", b"250?OK\r\n", b"250-a\r\n251 b\r\n"]
)
def test_other_protocols_are_rejected(data: bytes) -> None:
    with pytest.raises(ControlProtocolError):
        ReplyParser().feed(data)


def test_endless_reply_is_rejected_in_bounded_memory() -> None:
    parser, line = ReplyParser(), b"250-" + b"x" * 65_530 + b"\r\n"
    with pytest.raises(ControlProtocolError, match="over"):
        for _ in range(REPLY_BYTES_MAX // len(line) + 2):
            parser.feed(line)
    parser = ReplyParser()
    with pytest.raises(ControlProtocolError, match="over"):
        for _ in range(REPLY_BYTES_MAX // 65_536 + 2):
            parser.feed(b"2" * 65_536)


@pytest.mark.parametrize("text", ["GETINFO a\r\nSIGNAL HALT", "a\nb", "a\rb", "a\0b"])
def test_command_with_line_break_or_nul_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="not contain a line break"):
        line_of(text)


def test_quoted_values_are_unquoted_and_unescaped() -> None:
    (reply,) = ReplyParser().feed(
        b'650 STATUS_CLIENT NOTICE BOOTSTRAP PROGRESS=45 TAG=a SUMMARY="Asking \\"x\\" \\\\ y"\r\n'
    )
    event = event_of(reply)
    assert (event.name, event.words[:2]) == ("STATUS_CLIENT", ["NOTICE", "BOOTSTRAP"])
    assert event.pairs == pairs(event.text) == {"PROGRESS": "45", "TAG": "a", "SUMMARY": 'Asking "x" \\ y'}
