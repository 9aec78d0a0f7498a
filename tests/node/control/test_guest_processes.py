"""A fresh desktop's programs are recognised even if /proc hides them."""

import subprocess
from unittest.mock import Mock

import pytest

from node.control import guest_processes
from node.control.guest_processes import LIMIT_MARK, is_guest_process
from node.virtual_desktops.application.command import application_session
from node.virtual_desktops.desktop import session_command

pytestmark = pytest.mark.component


@pytest.mark.parametrize(
    ("prefix", "is_inspectable", "is_guest"), [(LIMIT_MARK, True, True), ((), True, False), ((), False, True)]
)
def test_hidden_caller_is_admitted_only_if_it_provably_lacks_the_mark(
    prefix: tuple[str, ...], is_inspectable: bool, is_guest: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(guest_processes, "Path", Mock(side_effect=FileNotFoundError))
    if not is_inspectable:
        monkeypatch.setattr("resource.prlimit", Mock(side_effect=PermissionError))
    with subprocess.Popen([*prefix, "sh", "-c", "echo; cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as caller:
        assert caller.stdout is not None
        caller.stdout.readline()
        assert is_guest_process(caller.pid) == is_guest


@pytest.mark.parametrize("is_marked", [False, True])
def test_marked_sessions_start_with_the_limit(is_marked: bool) -> None:
    for command in (session_command(is_marked=is_marked, own="true"), application_session("true", is_marked=is_marked)):
        assert (tuple(command[: len(LIMIT_MARK)]) == LIMIT_MARK) == is_marked
