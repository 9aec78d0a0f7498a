"""Recognises a wrapped link or code that was pasted without quotes, and that the shell has split into words."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from consensus.encoding import MalformedError
from node.chain import pool_api
from node.exits import UsageError
from node.joining.link import is_wrapped_link
from node.network_spec.network_file import read_file
from node.sharing.guest.request import read_target
from node.text.pasted_text import decode_code
from node.wallet import pairing


def is_wrapped(words: Sequence[str]) -> bool:
    """Return whether the words are one link or code. A word after its end is a mistake that must not be ignored."""
    return is_wrapped_link(words) or (_is_complete("".join(words)) and not _is_complete("".join(words[:-1])))


def _is_complete(text: str) -> bool:
    read_pool = partial(decode_code, pool_api.PREFIX, most=len(text), checksum_bytes=pool_api.CHECK_BYTES)
    readers: list[Callable[[str], object]] = [read_target, pairing.read, read_file, read_pool]
    for read in readers:
        with suppress(UsageError, MalformedError):
            read(text)
            return True
    return False
