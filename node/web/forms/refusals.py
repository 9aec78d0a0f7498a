"""The reason why a request was refused, as a page says it: in the reader's language, and about one field.

Errors come from the daemon and from code that the commands share. `WORDINGS` has the identifiers of those that a
person can cause by filling in a form. Any other is shown in English after a general sentence.
"""

import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final

from node.exits import CommandError, ErrorId, IdentifiedError, UsageError
from node.web.forms.wordings import WORDINGS
from node.web.pages.i18n import translatable

_TECHNICAL: Final = re.compile(r"`| --\w|[0-9a-f]{12}|config\.toml")
"""Syntax that marks a message as written for a terminal: a command, an option, an ID or the settings file."""


@dataclass(frozen=True, slots=True)
class Refusal:
    """One reason. `text` is translated when it is shown, and `values` fill its placeholders."""

    text: str
    fields: tuple[str, ...] = ()
    """The names that its field has in the forms in which it can occur."""
    values: Mapping[str, object] = field(default_factory=dict)
    detail: str = ""
    """The original message, if it says more than `text`."""
    is_technical: bool = False
    """Whether the detail belongs in a fold."""


class FieldError(UsageError):
    """Invalid fields of a form. `message` is what a program or a log gets."""

    def __init__(self, message: str, *refusals: Refusal) -> None:
        super().__init__(message)
        self.refusals = refusals


def field_error(name: str, text: str, **values: str) -> FieldError:
    """Return the error for a field that a page checks itself. `text` must be marked with `translatable`."""
    return FieldError(text.format(**values), Refusal(text, (name,), values))


def invalid_field(name: str, error: Exception) -> FieldError:
    """Return the error for a field that code outside the web UI has refused with this error."""
    return FieldError(str(error), refusal_of(error, (name,)))


@contextmanager
def about_field(name: str) -> Iterator[None]:
    """Attribute the block's UsageError to a field."""
    try:
        yield
    except FieldError:
        raise
    except UsageError as error:
        raise invalid_field(name, error) from error


def refusal_of(error: Exception, fields: tuple[str, ...] = ()) -> Refusal:
    """Return the page's wording of an error. `fields` are given if the caller knows which one it concerns."""
    if isinstance(error, IdentifiedError) and (wording := WORDINGS.get(error.error_id or "")):
        usual_fields, text = wording
        # Only the message says which disk is full, and what was left unfinished.
        detail = str(error) if error.error_id == ErrorId.DISK_FULL else ""
        return Refusal(
            text, fields or tuple(usual_fields.split()), error.error_values, detail, is_technical=bool(detail)
        )
    return untranslated(str(error), fields)


def untranslated(message: str, fields: tuple[str, ...] = ()) -> Refusal:
    """Return a general sentence with an English message as its detail."""
    general = translatable("This value is not accepted.") if fields else translatable("That did not work.")
    return Refusal(general, fields, detail=message, is_technical=_TECHNICAL.search(message) is not None)


def refusals_of(error: CommandError) -> tuple[Refusal, ...]:
    """Return the reasons that an error stands for."""
    return error.refusals if isinstance(error, FieldError) else (refusal_of(error),)
