"""Read the command blocks of the manual, and compare the output that they show with real output.

A `sh` block holds commands. A `console` block holds commands after a prompt, each followed by its output. The prompt
`bob$ ` runs a command as the user bob, who has a data directory of their own. In shown output, a line `...` stands for
any number of lines. A comment on the line before a block changes how the block is tested:

    <!-- tested by: FILE[::TEST] -->     not run here, because the named test covers it
    <!-- not run: REASON -->             not run at all
    <!-- output varies -->               run, but its output depends on timing and is not compared
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parent.parent.parent
PAGES: Final = tuple(
    path.relative_to(ROOT).as_posix() for path in sorted([*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")])
)
OMITTED: Final = "..."
VARIES: Final = "output varies"

_BLOCK: Final = re.compile(r"^(?:<!-- (.*) -->\n)?```(sh|console|bash|shell)\n((?s:.*?))^```$", re.M)
_COMMAND: Final = r"((?:.*\\\n)*.+)\n"
_PROMPTED: Final = re.compile(rf"^(\w*)\$ {_COMMAND}((?:(?!\w*\$ ).*\n)*)", re.M)
_VARIABLE: Final = (
    (re.compile(r"(?<![\w-])[\w-]{40,}…?|(?<=/)[\w-]{22}(?=/)|\b(?:0x)?[0-9a-f]{8,}\b…?"), "ID"),
    (re.compile(r"\d[\d,.]* [kMG]?B\b"), "SIZE"),
    (re.compile(r"\d+(?:[,.]\d+)*"), "N"),
    (re.compile(r"(?<=N )(\w+)s\b"), r"\1"),  # the plural after a count
    (re.compile(r" +"), " "),
)


@dataclass(frozen=True, slots=True)
class Command:
    """A command on a page."""

    user: str
    text: str
    marker: str
    """The comment before the command's block."""
    output: tuple[int, int] | None
    """The start and end of the shown output in the page; None in a `sh` block."""

    @property
    def is_run(self) -> bool:
        """Whether the manual's test runs the command."""
        return self.marker in {"", VARIES}


def commands(page: str) -> Iterator[Command]:
    """Yield the commands in the text of a page."""
    for block in _BLOCK.finditer(page):
        marker = block[1] or ""
        if block[2] == "console":
            assert _PROMPTED.match(block[3]), f"a console block must start with a prompt: {block[3]}"
            for match in _PROMPTED.finditer(page, *block.span(3)):
                yield Command(match[1], match[2], marker, match.span(3))
        else:
            yield from (Command("", text, marker, None) for text in re.findall(_COMMAND, block[3]))


def recipe(page: str, heading: str, test_file: str) -> list[str]:
    """Return the commands of a section that are marked as tested by a file.

    A long test calls this on import, so that the default run notices when the section moves.
    """
    section = (ROOT / page).read_text().partition(f"## {heading}\n")[2].partition("\n## ")[0]
    test = Path(test_file).relative_to(ROOT).as_posix()
    lines = [command.text for command in commands(section) if test in command.marker.split()]
    assert lines, f'{page} has no section "{heading}" with commands that are tested by {test}'
    return lines


def matches(shown: str, real: str) -> bool:
    """Return whether shown output equals real output, ignoring IDs, numbers, sizes and spacing."""
    pattern = "".join("(?:.*\n)*" if line == OMITTED else f"{re.escape(line)}\n" for line in _normalize(shown))
    return re.fullmatch(pattern, "".join(f"{line}\n" for line in _normalize(real))) is not None


def replace_output(page: str, outputs: Mapping[tuple[int, int], str]) -> str:
    """Return the page with new output at the given positions."""
    for (start, end), output in sorted(outputs.items(), reverse=True):
        page = page[:start] + output + page[end:]
    return page


def _normalize(output: str) -> Sequence[str]:
    for pattern, replacement in _VARIABLE:
        output = pattern.sub(replacement, output)
    return [line.strip() for line in output.splitlines() if line.strip()]
