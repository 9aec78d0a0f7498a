"""Behaviours: strategies from a designer's own Python file, which only `run --behaviour` can name.

Each decision is validated, so that a mistake in the file is not reported as a weakness of the rules.
"""

import sys
import traceback
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from difflib import get_close_matches
from pathlib import Path
from types import ModuleType
from typing import Final

from consensus.members.tally import Work
from consensus.params import PER_MILLE
from netsim.catalogue import UnknownScenarioError
from netsim.rewards.strategies import HONEST, ElectionPreview, Strategy

MODULE: Final = "lucid_behaviour"


@contextmanager
def _blaming(file: str) -> Iterator[None]:
    """Turn a failure of the designer's code into a usage error that names its line."""
    try:
        yield
    except KeyboardInterrupt:
        raise
    except BaseException as error:  # an exit in the file must not pass for a finished run
        lines = [frame.lineno for frame in traceback.extract_tb(error.__traceback__) if frame.filename == file]
        location = f"{file}, line {lines[-1]}" if lines else file
        raise UnknownScenarioError(f"{location}: {type(error).__name__}: {error}") from error


def read_behaviours(file: str) -> bytes:
    """Return the source of a designer's Python file. Raise UnknownScenarioError or OSError."""
    if not Path(file).is_file():
        raise UnknownScenarioError(f"{file} is not a file: pass a Python file to --behaviour")
    return Path(file).read_bytes()


def load_behaviours(file: str, source: bytes | None = None) -> list[type[Strategy]]:
    """Run a Python file and return the public subclasses of Strategy that it defines. Raise UnknownScenarioError."""
    source = read_behaviours(file) if source is None else source
    module = sys.modules[MODULE] = ModuleType(MODULE)  # a dataclass looks its module up
    module.__file__ = file
    names = vars(module)
    with _blaming(file):
        exec(compile(source, file, "exec"), names)  # noqa: S102 (the purpose of --behaviour)
    classes = [value for name, value in names.items() if isinstance(value, type) and not name.startswith("_")]
    behaviours = [value for value in classes if issubclass(value, Strategy) and value.__module__ == MODULE]
    if not behaviours:
        raise UnknownScenarioError(f"{file} defines no behaviour: add a subclass of netsim.rewards.strategies.Strategy")
    for behaviour in behaviours:
        _check_spelling(file, behaviour)
    return behaviours


def _check_spelling(file: str, behaviour: type[Strategy]) -> None:
    """Refuse a public name that resembles a decision which the class leaves honest, since it would be ignored."""
    inherited = [name for name in vars(Strategy) if getattr(behaviour, name) is getattr(Strategy, name)]
    for name in vars(behaviour):
        if name.startswith("_") or hasattr(Strategy, name):
            continue
        if similar := get_close_matches(name, inherited, cutoff=0.8):
            raise UnknownScenarioError(
                f"{file}: {behaviour.__name__}.{name} overrides nothing: "
                f"rename it to {similar[0]}, or to _{name} if it is a helper"
            )


class CheckedBehaviour(Strategy):
    """A designer's strategy, whose decisions are validated and compared with the honest ones."""

    def __init__(self, file: str, behaviour: type[Strategy]) -> None:
        self.file = file
        self.name = behaviour.__name__
        self.deviations = 0
        """The number of decisions that an honest node would not have made."""
        with _blaming(file):
            self.inner = behaviour()

    def _require(self, is_valid: bool, rule: str, returned: object) -> None:
        if not is_valid:
            raise UnknownScenarioError(f"{self.file}: {self.name}.{rule}, not {returned!r}")

    def begin_epoch(self, epoch: int) -> None:
        """Announce the epoch, and adopt the behaviour's attributes for it."""
        inner = self.inner
        with _blaming(self.file):
            inner.begin_epoch(epoch)
        self._require(_is_count(inner.overclaim), "overclaim must be a whole percentage", inner.overclaim)
        self.overclaim, self.preempts, self.late_header = inner.overclaim, inner.preempts, inner.late_header
        self.deviations += bool(self.overclaim or self.preempts)

    def state(self, seen: Work, *, fellow: bool) -> Work | None:
        """Return the behaviour's statement, which must be one that a witness can sign."""
        with _blaming(self.file):
            work = self.inner.state(seen, fellow=fellow)
        is_valid = work is None or _is_statement(work)
        self._require(is_valid, "state must return None or Work of whole numbers, with an uptime of 0 to 1000", work)
        self.deviations += work != seen
        return work

    def assemble(self, stated: Sequence[tuple[Work, bool]], needed: int) -> list[Work]:
        """Return the behaviour's selection. It cannot forge or repeat a statement."""
        received = Counter(HONEST.assemble(stated, needed))
        with _blaming(self.file):
            chosen = [Work(*work) for work in self.inner.assemble([*stated], needed)]
        self._require(Counter(chosen) <= received, "assemble must return statements that it received", chosen)
        self.deviations += len(chosen) < len(stated)
        return chosen

    def includes(self, *, fellow: bool) -> bool:
        """Return whether the behaviour includes a report."""
        with _blaming(self.file):
            is_included = self.inner.includes(fellow=fellow)
        self._require(isinstance(is_included, bool), "includes must return True or False", is_included)
        self.deviations += not is_included
        return is_included

    def choose_proposer(self, drawn: Sequence[bytes], look: ElectionPreview) -> bytes | None:
        """Return the behaviour's proposer, which must be one of its own leaders."""
        with _blaming(self.file):
            proposer = self.inner.choose_proposer([*drawn], look)
        is_valid = proposer is None or (proposer in drawn and look.own(proposer))
        self._require(is_valid, "choose_proposer must return None or one of its own leaders", proposer)
        self.deviations += proposer != drawn[0]
        return proposer


def _is_statement(work: object) -> bool:
    return isinstance(work, Work) and all(map(_is_count, work)) and work.uptime <= PER_MILLE


def _is_count(value: object) -> bool:
    return isinstance(value, int) and value >= 0
