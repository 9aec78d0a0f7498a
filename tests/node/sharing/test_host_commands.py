"""The owner's commands: terminal and web UI are equivalent, and invalid input produces an error message."""

import random
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio

from node.admin_log.files import LogFiles
from node.control.schema import check_arguments
from node.exits import CheckFailedError, UsageError
from node.home.data_directory import Home
from node.sharing.host.calls import OBEY
from node.sharing.host.host_commands import HostCommand, command_from_args, log_host_command, parse_command
from node.sharing.policies.policy import UNRESTRICTED
from node.sharing.protocol import SharingMessageKind
from pipeline.proofs.manifest import Role
from pipeline.proofs.rights import CONTROL, RIGHT_NAMES
from tests.node.sharing.desktop_harness import KEYS, OPENING, Owner, desktop_harness
from tests.system.waiting import within

SAME: list[tuple[str, dict[str, Any]]] = [
    ("allow", {"do": "allow"}),
    (" ALLOW paste  copy once\r\n", {"do": "allow", "rights": ["paste", "copy"], "once": True}),
    ("deny", {"do": "deny"}),
    ("invite", {"do": "invite"}),
    ("invite watch", {"do": "invite", "watch": True}),
    ("end 8a88", {"do": "end", "node": "8a88"}),
    ("again 8a88", {"do": "again", "node": "8a88"}),
    ("again 8a88 90", {"do": "again", "node": "8a88", "days": 90}),
]


@pytest.mark.parametrize(("line", "args"), SAME)
def test_terminal_and_api_commands_parse_identically(line: str, args: dict[str, Any]) -> None:
    assert parse_command(line) == command_from_args({"session": "ab" * 32, **args})


def test_invalid_input_is_ignored_or_raises_usage_error() -> None:
    for line in ("", "allow everything", "invite me", "end", "again", "again ab x", "again ab 1 2", "stop it", "\0"):
        assert parse_command(line) is None
    draw = random.Random(24)
    values: list[Any] = [None, 1, -1, "", "allow", "x" * 9_999, [], ["keyboard"], [[]], [None], {}, True, 1.5, "\ud800"]
    for _ in range(500):
        args = {name: draw.choice(values) for name in draw.sample(HostCommand._fields, draw.randrange(7))}
        with suppress(UsageError):
            check_arguments(OBEY.arguments, {"session": "", **args})
            assert {*command_from_args(args).rights} <= {*RIGHT_NAMES}


async def test_owner_allows_and_denies_requests_and_removes_guest(tmp_path: Path) -> None:
    async with desktop_harness() as stage:
        owner, guest, node = Owner(stage, tmp_path), stage.connect(KEYS[0]), KEYS[0].public
        secret, expires = stage.desk.invite(1_000)
        assert owner.orders.to_json()["invitations"] == [{"watches": False, "expires": expires}]
        await guest.join(secret)
        for right in (b"mouse", b"keyboard", b"mouse", b"everything"):
            await guest.send(SharingMessageKind.ASK, right)
        while len(stage.trail) < 5:
            await guest.expect(SharingMessageKind.RIGHTS)
        result = owner.orders.to_json()
        assert [(one["node"], one["right"]) for one in result["asks"]] == [
            (node.hex(), "mouse"),
            (node.hex(), "keyboard"),
        ]
        assert (result["session"], result["allowed"], result["invitations"]) == (OPENING.session.hex(), [], [])
        await owner.execute(do="allow", rights=["mouse"], once=True)
        await owner.execute(do="deny", rights=["keyboard"])
        result = owner.orders.to_json()
        assert (result["asks"], result["allowed"], result["once"]) == ([], ["mouse"], ["mouse"])
        await owner.execute(do="again", node=node.hex()[:6], days=90)
        assert owner.offered == [(node, Role.CLIENT, 90)]
        await owner.execute(do="end", node=node.hex())
        assert b"ended your visit" in await guest.expect(SharingMessageKind.NO)
        assert owner.orders.to_json()["guests"] == []
        entries = [(kind, fields.get("right")) for kind, fields in stage.trail]
        asked = [("ask", "mouse"), ("ask", "keyboard"), ("ask", "mouse")]
        assert entries == [
            ("arrive", None),
            ("guest", None),
            *asked,
            ("allow", "mouse"),
            ("deny", "keyboard"),
            ("ended", None),
            ("left", None),
            ("deny", "mouse"),
        ]
        assert owner.output == ["Guests may use: mouse (once)."] * 2


async def test_impossible_commands_fail_with_specific_errors(tmp_path: Path) -> None:
    async with desktop_harness() as stage:
        owner = Owner(stage, tmp_path)
        stage.desk.grants.policy = replace(UNRESTRICTED, rights=("mouse",))
        for args, kind, message in (
            ({"do": "allow", "rights": ["keyboard"]}, CheckFailedError, "never allows keyboard"),
            ({"do": "end", "node": "ab"}, UsageError, "no guest has the name or ID “ab”"),
            ({"do": "end"}, UsageError, "no guest"),
            ({"do": "again", "node": "ab", "days": 731}, UsageError, "1 to 730 days"),
        ):
            with pytest.raises(kind, match=message):
                await owner.execute(**args)
        assert not owner.recorder.stop.is_set()
        await owner.execute(do="stop")
        assert owner.recorder.stop.is_set()


async def test_grant_that_is_refused_entirely_prints_only_the_failure(tmp_path: Path) -> None:
    async with desktop_harness(refusals=dict.fromkeys(CONTROL, "view-only")) as stage:
        owner = Owner(stage, tmp_path)
        with pytest.raises(CheckFailedError, match="view-only"):
            await owner.execute(do="allow")
        assert (owner.output, sorted(owner.orders.to_json()["refused"])) == ([], ["keyboard", "mouse"])


async def test_commands_of_the_terminal_are_logged_and_relayed_ones_are_not(tmp_path: Path) -> None:
    files = LogFiles(Home(tmp_path).admin_log)
    async with desktop_harness() as stage:
        owner = Owner(
            stage, tmp_path, on_executed=partial(log_host_command, Home(tmp_path), "user:ann", OPENING.session)
        )
        await owner.orders.execute(HostCommand("deny"), is_relayed=True)
        await owner.execute(do="say", text="hello")
        await owner.execute(do="allow", rights=["mouse"], once=True)
    with within(lambda: "nothing was logged"):
        while files.last() is None:
            await trio.sleep(0.01)
    (entry,) = files.newest_first()
    assert (entry["actor"], entry["action"]) == ("user:ann", "desk allow")
    assert entry["details"] == {"rights": "mouse", "once": "yes", "session": OPENING.session.hex()}
