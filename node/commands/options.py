"""The argument parser with which each command declares its options, help and examples.

`--help`, the man pages and the command reference are all rendered from `CommandParser.sections`.
"""

import argparse
import re
import shutil
import sys
import textwrap
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final, NoReturn

from node.exits import MEANINGS, UsageError
from node.home.data_directory import Home
from node.text import value_parsers
from node.text.console import Console

CommandHandler = Callable[[argparse.Namespace, Home, Console], int]
"""The function that runs a command and returns its exit code."""
_FromArguments = Callable[[argparse.Namespace], str | None]
GLOBAL_OPTIONS: Final = "global options"
_HOW_TO_STOP: Final = (
    ": `lucid-node shares stop` ends sharing, `lucid-node quit` stops the node, "
    "and Ctrl-C or Stop on the indicator ends a recording"
)
SESSION_HELP: Final = "a session ID, a unique prefix of one, or `last` for the newest session"
_PASTED: Final = ("LINK|FILE", "FILE|TEXT", "LINK", "INVITATION", "CODE")
"""The metavars of the arguments that take a link or a code."""
_TERM_COLUMNS: Final = 26
_PAGE_COLUMNS: Final = 120


@dataclass(frozen=True, slots=True)
class DeclaredHandler:
    """The function that runs a command, with what the command writes to the administrative log. See `logged`."""

    run: CommandHandler
    action: _FromArguments
    directory: _FromArguments


def logged(
    run: CommandHandler,
    action: _FromArguments = lambda args: args.command_name,
    directory: _FromArguments = lambda _args: None,
) -> DeclaredHandler:
    """Declare a logged command. `action` names its entry, if any, and `directory` the data directory if not --home."""
    return DeclaredHandler(run, action, directory)


def not_logged(run: CommandHandler) -> DeclaredHandler:
    """Declare a command that only shows the node's state, keeps its own history, or uses no data directory."""
    return logged(run, action=lambda _args: None)


@dataclass(frozen=True, slots=True)
class HelpSection:
    """A titled list of subcommands or options."""

    title: str
    rows: Sequence[tuple[str, str]]
    """Each name, with its explanation."""
    lists_commands: bool = False


class SingleValue(argparse.Action):
    """An option that rejects an empty or conflicting value.

    It is for options that limit what is recorded, allowed or changed, where dropping a value would do harm.
    """

    def __call__(self, _parser: object, namespace: argparse.Namespace, value: Any, _option: object = None) -> None:
        if value is None:  # an optional argument that was left out
            return
        if isinstance(value, str) and not value.strip():
            raise argparse.ArgumentError(self, "is empty: give it a value, or leave it out")
        if getattr(namespace, self.dest, None) not in {None, value}:
            raise argparse.ArgumentError(self, "is given twice, but only one value can apply: remove one")
        setattr(namespace, self.dest, value)


class CommandParser(argparse.ArgumentParser):
    """The parser of one command or subcommand. Its arguments are defined on first use."""

    def __init__(self, **options: Any) -> None:
        super().__init__(add_help=False, **options)
        self.name = self.prog.rpartition(" ")[2]
        self.summary = ""
        self.aliases: Sequence[str] = ()
        self.group = ""
        self.details: Sequence[str] = ()
        self.commands: list[CommandParser] = []
        self.common: Sequence[str] = ()
        """The subcommands that `--help` describes. Empty for all."""
        self.finish_arguments: Callable[[argparse.Namespace], None] = lambda _args: None
        """Converts the values that depend on another option. It may raise ArgumentTypeError."""
        self.take_words: Callable[[argparse.Namespace, list[str]], None] | None = None
        """Takes the positional arguments after an option, for which argparse has no place once it has read a list."""
        self._examples: Sequence[str] = ()
        self._preferred_options = list[tuple[str, ...]]()
        self._definition: Callable[[CommandParser], None] | None = None
        self._command_action: argparse._SubParsersAction[CommandParser] | None = None

    def describe(self, handler: DeclaredHandler | None, *details: str, examples: Sequence[str] = ()) -> None:
        """Set the function that runs this command, the paragraphs that follow its summary, and its examples.

        A command without a handler requires a subcommand.
        """
        self.details = details
        self._examples = examples
        if handler is not None:
            self.set_defaults(handler=handler.run, declared=handler, command_name=self.prog.partition(" ")[2])

    def add_command(
        self,
        name: str,
        summary: str,
        define: Callable[["CommandParser"], None],
        *,
        aliases: Sequence[str] = (),
        group: str = "commands",
    ) -> None:
        """Add a subcommand. `define` adds its arguments, and is called only when they are needed."""
        if self._command_action is None:
            self._command_action = self.add_subparsers(prog=self.prog, required=self.get_default("handler") is None)
        command = self._command_action.add_parser(name, help=summary, description=summary, aliases=aliases)
        command.summary = summary
        command.aliases = aliases
        command.group = group
        command._definition = define
        self.commands.append(command)
        is_program = self.name == self.prog
        self._command_action.metavar = "COMMAND" if is_program else "|".join(each.name for each in self.commands)

    def add_global_options(self) -> None:
        """Add the options that are accepted both before and after a command's name."""
        add = self.add_argument_group(GLOBAL_OPTIONS).add_argument
        # Without a default, a subcommand does not overwrite a value that was given before its name.
        unset = argparse.SUPPRESS
        add("-h", "--help", action="help", help="show this help and exit")
        add("--home", metavar="DIR", default=unset, help="the data directory (default: $LUCID_HOME, else ~/.lucid)")
        add("--json", action="store_true", default=unset, help="print the result as one JSON object on the last line")
        add(
            "--passphrase-file",
            metavar="FILE",
            default=unset,
            help="read the vault passphrase from the first line of this file (default: $LUCID_PASSPHRASE_FILE)",
        )

    def keep_abbreviations(self, *options: str) -> None:
        """Keep the abbreviations of released options valid when a later option starts with the same letters.

        The options of an earlier call win over those of a later one.
        """
        self._preferred_options.append(options)

    def _get_option_tuples(self, option_string: str) -> Any:
        """Return the options that an abbreviation may mean. argparse rejects it as ambiguous if there are several."""
        matches = super()._get_option_tuples(option_string)
        by_age = ([match for match in matches if match[1] in options] for options in self._preferred_options)
        preferred = next(filter(None, by_age), [])
        # An option and its aliases are one candidate.
        candidates = [*{match[0]: match for match in preferred or matches}.values()]
        is_program = self.name == self.prog
        if len(candidates) > 1 and self.commands and not is_program:
            return []  # argparse also passes the subcommand's arguments here, and they may be unambiguous there
        return candidates

    def _load(self) -> None:
        if (define := self._definition) is not None:
            self._definition = None
            define(self)
            self.add_global_options()

    def walk(self) -> Iterator["CommandParser"]:
        """Yield this command and all commands below it, each with its arguments defined."""
        self._load()
        yield self
        for command in self.commands:
            yield from command.walk()

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        """Define this command's arguments, then parse them and reject unknown ones.

        argparse calls this only for the command that was typed.
        """
        self._load()
        parsed, unknown = super().parse_known_args(args and _attach_offsets(args), namespace)
        try:
            self.finish_arguments(parsed)
        except argparse.ArgumentTypeError as error:
            self.error(str(error))
        if unknown and self.take_words is not None:
            end = unknown.index("--") if "--" in unknown else len(unknown)
            if not any(map(self._parse_optional, unknown[:end])):
                self.take_words(parsed, unknown[:end] + unknown[end + 1 :])
                return parsed, []
        if unknown and self._join_wrapped_link(parsed, unknown):
            return parsed, []
        if unknown:  # argparse would leave this to the top-level parser, which does not know this command's options
            self.error(f"unrecognized arguments: {' '.join(unknown)}{self._advise_on(unknown[0], args or ())}")
        return parsed, unknown

    def _advise_on(self, unknown: str, words: Sequence[str]) -> str:
        """Suggest the option that an unknown word resembles, or quotation marks if it follows an option's value."""
        if unknown.startswith("-"):
            return value_parsers.suggest(unknown.partition("=")[0], [*self._option_string_actions])
        for option, word in zip(words, words[2:], strict=False):
            if word == unknown and (action := self._option_string_actions.get(option)) and action.nargs is None:
                return f": if the value of {option} has spaces, put it in quotation marks"
        return ""

    def _join_wrapped_link(self, parsed: argparse.Namespace, extra: Sequence[str]) -> bool:
        """Append extra arguments to an invitation if they are the rest of it, and return whether they were."""
        names = [action.dest for action in self._actions if action.metavar in _PASTED and getattr(parsed, action.dest)]
        if not names or any(word.startswith("-") for word in extra):
            return False
        from node.commands.wrapped_arguments import is_wrapped  # most commands do not need the code that it loads

        for name in names:
            if is_wrapped(words := [getattr(parsed, name), *extra]):
                setattr(parsed, name, "".join(words))
                return True
        return False

    def _get_value(self, action: argparse.Action, arg_string: str) -> Any:
        """Normalise an argument according to its metavar (FILE, SESSION, …) before its `type` converts it."""
        normalise = value_parsers.NORMALISERS.get(action.metavar)
        if normalise is not None and not arg_string and action.default is not argparse.SUPPRESS:
            raise argparse.ArgumentError(action, "is empty: check for an unset shell variable")
        try:
            text = arg_string if normalise is None else normalise(arg_string)
        except argparse.ArgumentTypeError as error:
            raise argparse.ArgumentError(action, str(error)) from error
        return super()._get_value(action, text)

    def _check_value(self, action: argparse.Action, value: Any) -> None:
        """Reject a value that is not among the choices, and suggest the closest one."""
        if action.choices is None or value in action.choices:
            return
        choices = [str(choice) for choice in action.choices]
        suggestion = value_parsers.suggest(str(value), choices)
        if action is self._command_action:
            suggestion = _HOW_TO_STOP if value == "stop" and self.name == self.prog else suggestion
            raise argparse.ArgumentError(None, f"unknown command {value!r}{suggestion}")
        raise argparse.ArgumentError(action, f"{value!r} is not one of {', '.join(choices)}{suggestion}")

    def error(self, message: str) -> NoReturn:
        """Raise UsageError for an invalid command line, with a pointer to this command's help."""
        handled = sys.exception()  # argparse passes on only the text of a value parser's error
        cause = handled.__context__ if isinstance(handled, argparse.ArgumentError) else None
        raise UsageError(f"{message.removeprefix('argument ')} (see `{self.prog} --help`)") from cause

    def synopsis(self) -> str:
        """Return the usage on one line, without the global options."""
        formatter = argparse.HelpFormatter(self.prog, width=10_000)
        shared = {
            action for group in self._action_groups if group.title == GLOBAL_OPTIONS for action in group._group_actions
        }
        actions = [action for action in self._actions if action not in shared and action is not self._command_action]
        formatter.add_usage(None, actions, self._mutually_exclusive_groups, prefix="")
        usage = formatter.format_help().strip()
        if self._command_action is None:
            return usage
        return f"{usage} COMMAND ..." if self._command_action.required else f"{usage} [COMMAND ...]"

    def usage_lines(self, width: int, prefix: str = "") -> str:
        """Return the usage, wrapped so that no option is separated from its value."""
        first, *parts = re.findall(r"\[(?:[^][]|\[[^]]*\])*\]|-\S+(?: [^\s[-]\S*)?|\S+", self.synopsis())
        lines = [prefix + first]
        for part in parts:
            if len(lines[-1]) + 1 + len(part) > width:
                lines.append(" " * (len(prefix) + 3))
            lines[-1] += f" {part}"
        return "\n".join(lines)

    def paragraphs(self) -> list[str]:
        """Return the description: the summary as a sentence, the details, and any aliases."""
        aliases = [f"Alias from earlier releases: `{alias}`." for alias in self.aliases]
        return [f"{self.summary[0].upper()}{self.summary[1:]}.", *self.details, *aliases]

    def examples(self) -> list[str]:
        """Return this command's example command lines, or else the first example of each subcommand."""
        self._load()
        return [*self._examples] or [line for command in self.commands for line in command.examples()[:1]]

    def sections(self) -> list[HelpSection]:
        """Return the subcommands by group, followed by the arguments and options."""
        groups: dict[str, list[tuple[str, str]]] = {}
        for command in self.commands:
            groups.setdefault(command.group, []).append((command.name, command.summary))
        sections = [HelpSection(title, rows, lists_commands=True) for title, rows in groups.items()]
        for group in self._action_groups:
            actions = [action for action in group._group_actions if action is not self._command_action]
            if actions:
                rows = [(_term(action), (action.help or "").replace("%%", "%")) for action in actions]
                sections.append(HelpSection("arguments" if group is self._positionals else group.title or "", rows))
        return sections

    def _brief(self, sections: list[HelpSection]) -> list[HelpSection]:
        """Shorten the list of commands to the common ones, and the names of the others by group."""
        rows = [row for section in sections if section.lists_commands for row in section.rows]
        others = [
            (section.title, ", ".join(names))
            for section in sections
            if section.lists_commands and (names := [name for name, _ in section.rows if name not in self.common])
        ]
        return [
            HelpSection("common commands", [row for row in rows if row[0] in self.common], lists_commands=True),
            HelpSection("other commands (--help-all describes them)", others),
            *(section for section in sections if not section.lists_commands),
        ]

    def format_help(self, *, is_complete: bool = False) -> str:
        """Return the text of `--help`, or of `--help-all`."""
        sections = self._brief(self.sections()) if self.common and not is_complete else self.sections()
        width = max(60, min(shutil.get_terminal_size().columns, _PAGE_COLUMNS)) - 1
        blocks = [self.usage_lines(width, "usage: ")]
        blocks += [_fill(paragraph, width) for paragraph in self.paragraphs()]
        blocks += [_format_section(section, width) for section in sections]
        blocks.append("\n  ".join(["examples:", *self.examples()]))
        blocks.append(f"manual:\n  lucid-node open --manual {self.prog.partition(' ')[2]}".rstrip())
        blocks.append("\n  ".join(["exit codes:", *(f"{code}  {text}" for code, text in MEANINGS.items())]))
        return "\n\n".join(blocks) + "\n"


def _term(action: argparse.Action) -> str:
    """Return an argument as the help lists it, such as `--out FILE`."""
    value = str(action.metavar or "|".join(map(str, action.choices or ())))
    if not action.option_strings:
        return value
    if action.nargs == "?":
        value = f"[{value}]"
    elif action.nargs == "+":
        value = f"{value} ..."
    elif isinstance(action.nargs, int):
        value = " ".join([value] * action.nargs)
    return f"{', '.join(action.option_strings)} {value}".rstrip()


def _fill(text: str, width: int, prefix: str = "") -> str:
    return textwrap.fill(
        text,
        width,
        initial_indent=prefix,
        subsequent_indent=" " * len(prefix),
        break_long_words=False,
        break_on_hyphens=False,
    )


def _format_section(section: HelpSection, width: int) -> str:
    indent, column = ("    ", 18) if section.lists_commands else ("  ", _TERM_COLUMNS)
    lines = [f"{section.title}:"]
    for term, text in section.rows:
        prefix = f"{indent}{term}  "
        if len(prefix) > column:
            lines.append(prefix.rstrip())
            prefix = ""
        lines.append(_fill(text, width, prefix.ljust(column)))
    return "\n".join(lines)


def _attach_offsets(words: Sequence[str]) -> list[str]:
    """Join --time-zone with a value such as -10:00, which argparse would take for an option."""
    joined = list[str]()
    for word in words:
        if joined[-1:] == ["--time-zone"] and re.match(r"-\d", word) and "--" not in joined:
            joined[-1] += f"={word}"
        else:
            joined.append(word)
    return joined
