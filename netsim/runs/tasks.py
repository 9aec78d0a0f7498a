"""Tasks: calls whose results are stored, so that a batch, sweep or forecast runs only what is missing.

A task's directory holds its result.json, any other files, and a receipt. The receipt is written last, and names the
inputs, the code and the digest of each file. A result is used again only if all of them match.
"""

import io
import json
import pickle
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple, TypeAlias

from blake3 import blake3

from netsim.results.run import RESULT, to_json
from netsim.runs.child import code_version
from netsim.runs.executor import TaskFailure, TaskValue, Workers, run_all
from node.text.console import Console
from pipeline import durable

RECEIPT: Final = "receipt.json"
TaskOutcome: TypeAlias = dict[str, Any] | TaskFailure | None
"""A task's result, its failure, or None if it was not run to its end."""


class ResultWithFiles(NamedTuple):
    """A result with further files, by name."""

    result: Mapping[str, Any]
    files: Mapping[str, bytes]


class Task(NamedTuple):
    """A picklable call that returns JSON data. Its arguments hold all its input, since a worker has no files."""

    name: str
    call: Callable[[], Mapping[str, Any] | ResultWithFiles]
    out: Path | None
    """Without a directory, the result is not stored, and further files go to the working directory."""
    cost: float = 1.0
    """The expected CPU time relative to the other tasks, for the progress display."""
    commands: tuple[str, ...] = ()
    """The command lines that the task stands for, which its receipt keeps."""


def run_tasks(tasks: Sequence[Task], workers: Workers, *, as_lines: bool = False) -> list[TaskOutcome]:
    """Return each task's outcome. Run those without a stored result, in order, and report each failure on stderr.

    After Ctrl-C or the loss of the cluster, return what there is. If no task has ended by then, raise
    KeyboardInterrupt or UnavailableError.
    """
    code = code_version()
    outcomes: list[TaskOutcome] = [_stored_result(task, code) for task in tasks]
    missing = [index for index, outcome in enumerate(outcomes) if outcome is None]
    if reused := len(tasks) - len(missing):
        Console().warn(f"lucid-netsim: using the stored results of {reused:,} of {len(tasks):,} runs")

    def keep(number: int, outcome: TaskValue | TaskFailure) -> None:
        task = tasks[missing[number]]
        if isinstance(outcome, TaskFailure):
            Console().warn(f"lucid-netsim: {task.name} has no result: {outcome.reason}")
        outcomes[missing[number]] = outcome if isinstance(outcome, TaskFailure) else _store(task, outcome)

    def describe() -> str:
        return f"{sum(outcome is not None for outcome in outcomes):,} of {len(tasks):,} runs"

    calls = [(tasks[index].call, tasks[index].cost) for index in missing]
    run_all(calls, workers, keep, describe, as_lines=as_lines)
    return outcomes


def read_receipt(out: Path) -> dict[str, Any]:
    """Return the receipt in a task's directory, or nothing if it is missing or damaged."""
    with suppress(FileNotFoundError, ValueError):
        receipt = json.loads((out / RECEIPT).read_bytes())
        if isinstance(receipt, dict) and isinstance(receipt.get("files"), dict):
            return receipt
    return {}


def _digest_inputs(task: Task) -> str:
    pickled = io.BytesIO()
    pickler = pickle.Pickler(pickled, protocol=5)
    pickler.fast = True  # without back references, equal inputs give equal bytes
    pickler.dump(task.call)
    return blake3(pickled.getvalue()).hexdigest()


def _stored_result(task: Task, code: str) -> dict[str, Any] | None:
    if task.out is None:
        return None
    receipt = read_receipt(task.out)
    if (receipt.get("code"), receipt.get("inputs")) == (code, _digest_inputs(task)):
        with suppress(FileNotFoundError):
            digests = {name: blake3((task.out / name).read_bytes()).hexdigest() for name in receipt["files"]}
            if digests == receipt["files"] and RESULT in digests:
                return dict(json.loads((task.out / RESULT).read_bytes()))
    return None


def _store(task: Task, outcome: TaskValue) -> dict[str, Any]:
    """Replace the files of a task's earlier run, and return the result as it would be read from its file."""
    result, files = outcome.value if isinstance(outcome.value, ResultWithFiles) else (outcome.value, {})
    encoded = to_json(result)
    out = task.out or Path()
    if task.out is not None:
        files = {**files, RESULT: encoded}
        digests = {name: blake3(data).hexdigest() for name, data in files.items()}
        receipt = {"commands": task.commands, "inputs": _digest_inputs(task), "code": outcome.code, "files": digests}
        files[RECEIPT] = to_json(receipt)
        out.mkdir(parents=True, exist_ok=True)
        earlier = read_receipt(out).get("files", ())
        for path in [path for path in out.iterdir() if path.name in earlier]:
            path.unlink()
    for name, data in files.items():
        durable.write(out / name, data)
    return dict(json.loads(encoded))
