"""Error identifiers: each is raised with its documented values, and survives the way to another process."""

import ast
import errno
import json
import re
import signal
from collections import defaultdict
from pathlib import Path

import pytest
import trio

from node.cli import main
from node.commands.job import JobConsole
from node.control.client import ask
from node.control.server import ControlServer
from node.exits import ErrorId, NotFoundError, UnavailableError, UsageError, error_from_json, explain_os_errors
from node.jobs.directory import new_job, stored_jobs, update_record
from node.runtime import entrypoint
from node.wallet.passphrases import long_enough
from node.web.forms.refusals import refusal_of
from node.web.forms.wordings import WORDINGS
from pipeline.stores import NoSpaceError

pytestmark = pytest.mark.component
ROOT = Path(__file__).parents[2]
DOCUMENTED = {
    name: {*re.findall(r"\w+", values)}
    for name, values in re.findall(r"(?m)^\| `(\w+)` \|(.*?)\|", (ROOT / "docs/reference/errors.md").read_text())
}


def test_each_identifier_is_documented_with_the_values_that_its_wording_needs():
    assert {*DOCUMENTED} == {*ErrorId}
    for error_id, (_, text) in WORDINGS.items():
        assert {*re.findall(r"{(\w+)}", text)} <= DOCUMENTED[error_id], error_id


def test_each_identifier_is_raised_and_always_with_its_values():
    raised = defaultdict(set)
    sources = [source for file in (ROOT / "node").rglob("*.py") if "ErrorId." in (source := file.read_text())]
    for node in (node for source in sources for node in ast.walk(ast.parse(source))):
        if (
            isinstance(node, ast.Call)
            and len(node.args) == 2
            and ast.unparse(node.func).endswith(("Error", "__init__"))
        ):
            for name in re.findall(r"ErrorId\.(\w+)", ast.unparse(node.args[1])):
                raised[ErrorId[name]].add(frozenset(keyword.arg for keyword in node.keywords))
    assert raised == {name: {frozenset(values)} for name, values in DOCUMENTED.items()}


@pytest.mark.parametrize(("number", "error_id"), [(errno.ENOSPC, "disk_full"), (errno.EIO, None)])
def test_a_full_disk_is_identified_by_its_cause(number, error_id):
    with pytest.raises(UnavailableError) as failure, explain_os_errors("cannot write /a"):
        raise OSError(number, "")
    assert failure.value.error_id == entrypoint.as_command_error(OSError(number, "")).error_id == error_id
    assert "/a" in refusal_of(failure.value).detail


def test_an_own_identifier_takes_precedence_over_that_of_the_cause():
    plain, identified = UnavailableError("a"), UnavailableError("b", ErrorId.LOG_UNWRITABLE)
    plain.__cause__ = identified.__cause__ = NoSpaceError("full")
    assert (plain.error_id, identified.error_id) == ("disk_full", "log_unwritable")


@pytest.mark.parametrize("identity", [{}, {"error_id": "from_a_newer_version", "error_values": {"message": 1}}])
def test_an_error_of_another_version_is_passed_on_and_shown_as_it_is(identity):
    fields = {"error": "the two passphrases differ", "code": 2, **identity}
    error = error_from_json(fields)
    assert (type(error), error.to_json(), refusal_of(error).detail) == (UsageError, fields, fields["error"])


async def test_identifier_values_and_class_cross_the_control_socket(tmp_path):
    async def fail(_request):
        raise NotFoundError("any text", ErrorId.TEXT_TOO_LONG, count=7)

    control = ControlServer(tmp_path)
    control.add("fail", fail)
    async with trio.open_nursery() as nursery:
        await nursery.start(control.serve)
        with pytest.raises(NotFoundError) as failure:
            await trio.to_thread.run_sync(ask, tmp_path, "fail")
        nursery.cancel_scope.cancel()
    assert (failure.value.error_id, failure.value.error_values) == ("text_too_long", {"count": 7})


def test_the_record_of_a_job_keeps_identifier_and_values(tmp_path):
    with new_job(tmp_path / "jobs", "record") as (folder, _):
        console = JobConsole(folder)
        entrypoint.run(lambda: long_enough(b"a"), console.fail)
        update_record(folder, has_ended=True, **console.error.fields())
    refusal = refusal_of(stored_jobs(tmp_path / "jobs")[0].failure)
    assert refusal.text.format(**refusal.values) == "Use at least 8 characters."
    # After a rollback, 0.4.0 hides a job whose record has a field that it does not know.
    assert json.loads((folder / "record").read_text()).keys() == {"command", "started", "has_ended", "error"}
    (folder / "error").write_text("")
    assert "too short" in refusal_of(stored_jobs(tmp_path / "jobs")[0].failure).detail


def test_commands_print_the_identifier(tmp_path, capsys):
    command = ["--json", "--home", str(tmp_path / "home")]
    with pytest.raises(SystemExit):
        main([*command, "record", "--duration", "soon"])
    assert json.loads(capsys.readouterr().out)["error_id"] == "duration_invalid"
    (phrase := tmp_path / "phrase").write_text("a")
    main([*command, "init", "--passphrase-file", str(phrase)])
    printed = json.loads(capsys.readouterr().out)
    assert (printed["code"], printed["error_id"], printed["error_values"]) == (2, "passphrase_too_short", {"count": 8})


def test_a_signal_during_the_last_flush_causes_no_traceback(monkeypatch):
    monkeypatch.setattr(entrypoint, "_finish_output", lambda: signal.raise_signal(signal.SIGINT))
    assert entrypoint.run(lambda: 0, print) == 3
