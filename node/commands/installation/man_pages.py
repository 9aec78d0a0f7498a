"""Man pages, generated from the argument parser: lucid-node(1), and lucid-node-COMMAND(1) for each command.

See man(7) and groff_char(7) for the macros and escapes.
"""

import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from node.commands.options import GLOBAL_OPTIONS, CommandParser
from node.exits import MEANINGS, UnavailableError, reason
from pipeline import durable

_SECTION_DIRECTORY: Final = "man/man1"
_ESCAPES: Final = str.maketrans({"\\": r"\e", "-": r"\-", "'": r"\(aq", '"': r"\(dq", "~": r"\(ti", "^": r"\(ha"})


def render(program: CommandParser) -> dict[str, str]:
    """Return the roff source of every page, by file name. Subcommands are described on their command's page."""
    return {
        f"{_page_name(command)}.1": "\n".join(_page(command, program)) + "\n"
        for command in (program, *program.commands)
    }


def install(program: CommandParser, share: Path) -> Path:
    """Write the pages below a shared data directory, and return their directory. Raise UnavailableError on failure."""
    directory = share / _SECTION_DIRECTORY
    try:
        directory.mkdir(parents=True, exist_ok=True)
        for name, text in render(program).items():
            durable.replace(directory / name, text.encode(), 0o644)
    except OSError as error:
        raise UnavailableError(f"{directory} cannot be written: {reason(error)}") from error
    return directory


def remove(share: Path) -> list[Path]:
    """Remove the installed pages and return their paths. Raise UnavailableError on failure."""
    directory = share / _SECTION_DIRECTORY
    pages = sorted([*directory.glob("lucid-node.1"), *directory.glob("lucid-node-*.1")])
    for page in pages:
        try:
            durable.remove(page)
        except OSError as error:
            raise UnavailableError(f"{page} cannot be removed: {reason(error)}") from error
    if pages:
        with suppress(OSError):  # the directories contain other programs' pages
            directory.rmdir()
            directory.parent.rmdir()
    return pages


def _page_name(command: CommandParser) -> str:
    return command.prog.replace(" ", "-")


def _escape(text: str) -> str:
    """Convert one line of help text to ASCII roff, with `code` in bold."""
    escaped = re.sub(r"[^\x00-\x7f]", lambda match: rf"\[u{ord(match[0]):04X}]", text.translate(_ESCAPES))
    escaped = re.sub(r"`([^`]*)`", r"\\fB\1\\fR", escaped)
    return rf"\&{escaped}" if escaped.startswith(".") else escaped


def _item(term: str, text: str) -> tuple[str, ...]:
    return ".TP", _escape(f"`{term}`"), _escape(text)


def _page(command: CommandParser, program: CommandParser) -> Iterator[str]:
    name = _escape(_page_name(command))
    yield f'.TH {name.upper()} 1 "" Lucid "Lucid Manual"'
    # No hyphenation and no justification, so that options and addresses can be copied.
    yield from (".nh", ".ad l")
    yield from (".SH NAME", rf"{name} \- {_escape(command.summary)}")
    yield from (".SH SYNOPSIS", _escape(command.synopsis()))
    yield ".SH DESCRIPTION"
    yield from _paragraphs(command)
    for section in command.sections():
        yield f".SH {section.title.upper()}"
        if section.lists_commands and command is not program:
            yield from _subcommands(command)
        else:
            for term, text in section.rows:
                yield from _item(term, text)
    examples = (
        command.examples() if command is program else [line for each in command.walk() for line in each.examples()]
    )
    yield from (".SH EXAMPLES", ".nf", *map(_escape, dict.fromkeys(examples)), ".fi")
    yield ".SH EXIT STATUS"
    for code, meaning in MEANINGS.items():
        yield from _item(str(code), meaning)
    related = program.commands if command is program else [program]
    yield from (".SH SEE ALSO", ",\n".join(_escape(f"`{_page_name(each)}`(1)") for each in related))


def _paragraphs(command: CommandParser) -> Iterator[str]:
    first, *others = command.paragraphs()
    yield _escape(first)
    for paragraph in others:
        yield from (".PP", _escape(paragraph))


def _subcommands(parent: CommandParser) -> Iterator[str]:
    _parent, *commands = parent.walk()
    for command in commands:
        yield from (f".SS {_escape(command.prog)}", _escape(command.synopsis()), ".PP")
        yield from _paragraphs(command)
        for section in command.sections():
            if not section.lists_commands and section.title != GLOBAL_OPTIONS:
                for term, text in section.rows:
                    yield from _item(term, text)
