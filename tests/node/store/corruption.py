"""Damages files as a failing disk does, in place."""

import mmap
import re


def _offsets(file, content):
    offsets = [match.start() for match in re.finditer(re.escape(content), file.read_bytes())]
    assert offsets, f"{file} does not contain {content!r}"
    return offsets


def flip_bit(file, content, dice):
    """Flip one bit in every copy of some bytes. All but one are in unused pages."""
    at, bit = dice.randrange(len(content)), 1 << dice.randrange(8)
    with file.open("r+b") as out:
        for offset in _offsets(file, content):
            out.seek(offset + at)
            out.write(bytes([content[at] ^ bit]))


def zero_pages(file, content):
    """Zero every page on which some bytes start."""
    with file.open("r+b") as out:
        for offset in _offsets(file, content):
            out.seek(offset - offset % mmap.PAGESIZE)
            out.write(bytes(mmap.PAGESIZE))
