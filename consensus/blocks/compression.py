"""Compression of small blocks, for storage and gossip.

    compressed: MARK ‖ raw DEFLATE with a preset dictionary

Almost half of a block without sessions is the same in every block, but occurs only once in each. The dictionary holds
those parts. It is part of the format and never changes.

Source: docs/internals/formats.md, "Compressed blocks".
"""

import zlib
from functools import lru_cache
from typing import Final

from consensus.encoding import MalformedError

MARK: Final = b"\0lz1"
"""No block, gossip frame, trie node or contract starts with these bytes."""
PLAIN_BYTES_MAX: Final = 16_384
_RAW: Final = -zlib.MAX_WBITS
_EMPTY_TRIE: Final = "a056e81f171bcc55a6ff8345e692c0f86e5b48e01b996cadc001622fb5e363b421"
_CONTRACT: Final = "4c75636964" + "00" * 14
_DICTIONARY: Final = b"".join(
    (
        bytes(256),
        # The receipt of a mint
        bytes.fromhex(
            f"8183f51a0001c39c828354{_CONTRACT}07835820"
            "ddf252ad1be2c89b69c2b068fc378daa952ba7f163c4a11628f55a4df523b3ef"
            f"5820{'00' * 32}5820{'00' * 24}0de0b6b3a76400008354{_CONTRACT}06835820"
            f"e76a187449690f0071359da58a84f8930b26908aae428c6dad96c632d97e93495820{'00' * 31}01"
        ),
        # A payload's header and its mint
        bytes.fromhex(
            "a01dcc4de8dec75d7aab85b567b6ccd41ad312451b948a7413f0a142fd40d4934794"
            f"83e4e1c08301c39c8488000000000000000007{_EMPTY_TRIE}8080a0"
            "a0e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
            f"80836acfc08303d09094{_CONTRACT}0680b8c4946e0dd3{'00' * 29}"
        ),
        # The field names of a block
        b"\xa3av\x01dbody\xa9av\x01epools\x80evotes\x80funcles\x80gpayloadY",
        b"\xc0\xc0greports\x80ldouble_votes\x80mregistrations\x80pdouble_proposals\x80",
        b"fsigned\xa3av\x01fheader\xa9av\x01dbodyX drank\x00dsloteproofXPestateX fentityX fparentX gpayloadX ",
        b"jsignatures\xa3av\x01dmask\x01jsignatures\x81X@",
    )
)


def compress(data: bytes) -> bytes:
    """Return the compressed form of `data`, or `data` itself if it is too long or would not shrink."""
    if len(data) > PLAIN_BYTES_MAX:
        return data
    return _deflate(bytes(data))


@lru_cache(maxsize=16)
def _deflate(data: bytes) -> bytes:
    """Compress short data. The last results are cached, because all nodes of a simulation store the same block."""
    deflate = zlib.compressobj(wbits=_RAW, zdict=_DICTIONARY)
    return min(data, MARK + deflate.compress(data) + deflate.flush(), key=len)


def expand(data: bytes) -> bytes:
    """Reverse `compress`. Raise MalformedError for compressed data that is damaged or expands too far."""
    if not data.startswith(MARK):
        return data
    inflate = zlib.decompressobj(wbits=_RAW, zdict=_DICTIONARY)
    try:
        plain = inflate.decompress(data[len(MARK) :], PLAIN_BYTES_MAX + 1)
    except zlib.error as error:
        raise MalformedError("the compressed block is damaged") from error
    if not inflate.eof or inflate.unused_data or len(plain) > PLAIN_BYTES_MAX:
        raise MalformedError(f"the compressed block is damaged or longer than {PLAIN_BYTES_MAX} bytes")
    return plain
