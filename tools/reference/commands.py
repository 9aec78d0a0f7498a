"""The generator of docs/reference/commands.md and of a page for each group of commands, from the argument parser."""

from collections.abc import Iterator, Mapping
from typing import Final

from node.cli import parser
from node.commands.options import GLOBAL_OPTIONS, CommandParser, HelpSection
from node.exits import MEANINGS
from node.manual.sections import COMMANDS
from node.runtime.entrypoint import STOP_GRACE_S
from tools.reference._markdown import page, paragraph, table

SOURCE: Final = "node/cli.py and node/commands"
INTRODUCTION: Final = """
This page lists the commands of `lucid-node`, and what they have in common. Each name leads to the command's options and
examples, which are also available from `lucid-node COMMAND --help` and, after installation, `man lucid-node-COMMAND`.
Settings are described in the [configuration reference](configuration.md).
"""
GROUP_INTRODUCTION: Final = """
The [command reference](../commands.md) lists the other commands, the global options and the exit codes.
"""
CONVENTIONS: Final = f"""
- **JSON.** With `--json`, the last line of standard output is one JSON object. Keys are in snake_case, bytes are
  lowercase hex, and a session's ID is under `session`. An error is an object with `error` and `code`, and may have
  [`error_id` and `error_values`](errors.md).
- **Errors** are one line on standard error that names the cause and the fix.
- **Progress** of long operations is shown on a terminal, and not in a pipe.
- **Values.** A SESSION is an ID, a unique prefix of one, or `last`. A TIME is a duration such as `90s`, `5m`, `1h30m`
  or `1:30`. A DATE is `2026-12-31`, `2026-12`, `yesterday` or `"7 days"` (ago). Dates and times are in UTC.
- **Aliases.** Commands and options that were renamed keep working under their earlier names. Where an option has two
  names, the first is the current one.
- **Signals.** Ctrl-C, SIGTERM, SIGQUIT and SIGHUP stop a command cleanly. A command with unfinished work exits with 3;
  run it again. Commands that run until you stop them (`run`, `share`, and `record` of a screen or a pipe) exit with 0,
  or with 3 if their output was closed; the session is sealed either way. After SIGTERM or SIGHUP, any other command
  has {STOP_GRACE_S:g} seconds to clean up and then exits regardless.
"""
VERIFY_FIELDS: Final = (
    ("`valid`", "whether every record and every chunk is intact"),
    (
        "`faults`",
        'the problems, each as `{chunk: "video/3", part, reason}`; `chunk` is null for a fault in the records',
    ),
    ("`signer`, `signer_trusted`", "the signer's key, and whether `--signer` names it"),
    ("`complete`, `reason`", "whether the recorder closed the session itself, and why it ended"),
    ("`gaps`", "the periods without video, sound or audit events, each marked by the recorder"),
    ("`policy`", "a description of the most that guests could be allowed; null without a policy"),
    ("`deletion`", "when, by whom and why the recording was deleted"),
    ("`anchored_late`", "whether the session was recorded outside the network that anchored it"),
    (
        "`anchored`, `anchored_why`",
        (
            "`final`: opened and closed in final blocks; `witnessed`: opened; `unchecked`: "
            "checking the anchors requires `--network FILE`; or `none`, with the reason"
        ),
    ),
    ("`opened`, `heads_anchored`, `closed`", "the slot, block and time of each anchor; times are exact to one slot"),
    (
        "`longest_stretch_s`",
        "the longest time between two anchors, within which the owner could still have chosen what to keep",
    ),
    (
        "`trust`, `trust_point`",
        (
            "what the proof relies on: `genesis`, `checkpoint` (with `--checkpoint` or `--trusted-voters`), or "
            "`server` (the fallback proposer, if there were fewer than seven voters under rules 1); "
            "and the epoch at which it starts"
        ),
    ),
    ("`fewest_liars`", "the fewest voters who could make a second history; null if any voted under rules 1"),
    ("`proven`, `not_proven`", "descriptions of what the evidence does and does not establish"),
)
SEE_ALSO: Final[Mapping[str, str]] = {
    "lucid-node verify": table(("field of `verify --json`", "meaning"), VERIFY_FIELDS),
    "lucid-node doctor": "Each finding has a code, which the [`doctor` reference](../doctor.md) explains.",
    "lucid-node sandbox": "See also [the simulator's README](../../../node/testbed/sandbox/README.md).",
}


def pages() -> dict[str, str]:
    program = parser()
    blocks = [INTRODUCTION]
    groups = {}
    for section in program.sections():
        if section.lists_commands:
            file = f"commands/{section.title.replace(',', '').replace(' ', '-')}.md"
            blocks.append(_command_table(program, section, file))
            groups[f"docs/reference/{file}"] = _group_page(program, section)
    blocks += ["## Global options", "These options are accepted both before and after the name of a command."]
    blocks += [_option_table(section) for section in reversed(program.sections()) if not section.lists_commands]
    blocks += ["## Exit codes", table(("code", "meaning"), [(str(code), text) for code, text in MEANINGS.items()])]
    blocks += ["## Conventions", CONVENTIONS]
    return {"docs/reference/commands.md": page("Command reference", SOURCE, blocks), **groups}


def _group_page(program: CommandParser, section: HelpSection) -> str:
    by_name = {top.prog: top for top in program.commands}
    blocks = [GROUP_INTRODUCTION, _command_table(program, section)]
    for name, _ in section.rows:
        top = by_name[f"{program.prog} {name}"]
        for command in top.walk():
            blocks += _describe(command, "##" if command is top else "###")
    return page(f"Commands: {section.title}", SOURCE, blocks)


def _command_table(parent: CommandParser, section: HelpSection, file: str = "") -> str:
    anchor = parent.prog.replace(" ", "-")
    rows = [(f"[`{name}`]({file}#{anchor}-{name})", summary) for name, summary in section.rows]
    return table((section.title, "description"), rows)


def _option_table(section: HelpSection) -> str:
    return table((section.title, "description"), [(f"`{term}`", text) for term, text in section.rows])


def _describe(command: CommandParser, level: str) -> Iterator[str]:
    yield f"{level} {command.prog}"
    yield f"```text\n{command.usage_lines(110)}\n```"
    yield from map(paragraph, command.paragraphs())
    if explanation := COMMANDS.get(command.prog.partition(" ")[2]):
        yield f"See also [the explanation and examples](../../{explanation})."
    for section in command.sections():
        if section.lists_commands:
            yield _command_table(command, section)
        elif section.title != GLOBAL_OPTIONS:
            yield _option_table(section)
    if command.get_default("handler") is not None:
        yield "\n".join(
            ["Example:" if len(command.examples()) == 1 else "Examples:", "", "```text", *command.examples(), "```"]
        )
    if command.prog in SEE_ALSO:
        yield SEE_ALSO[command.prog]
