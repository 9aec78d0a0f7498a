"""The shared desktops page: who may perform which actions, and their effects."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import trio

from node.home.data_directory import Home
from node.web.accounts import Scope
from node.web.daemon_client import DaemonClient
from node.web.events import ChangeFeed
from tests.node.web.clients import bearer, served, signed_in
from tests.node.web.feeds import events, logged
from tests.node.web.shared_desktops import DESK, GUEST, LISTED
from tests.system.waiting import PATIENCE_S

SILENT = {"session": "ef" * 32, "since": 0, "answers": False}


async def test_operator_controls_sharing_by_forms_and_observer_only_views(tmp_path: Path) -> None:
    async with served(tmp_path) as (client, accounts, node):
        csrf = await signed_in(client, accounts)
        assert "/remote/share" in (await client.get("/remote")).text
        node.shared = [DESK, SILENT]
        page = (await client.get("/remote")).text
        for said in (
            "321 ms",
            "&lt;i&gt;is off",
            "&lt;u&gt;",
            "forbidden by the session",
            "They never get: copy.",
            "is not responding",
        ):
            assert said in page
        assert page.count('aria-checked="true"') == 2 * 3, "for the guest and for the session"
        node.shared = [DESK | {"window": True, "refused": {"keyboard": "no <keys>"}}]
        window = (await client.get("/remote")).text
        assert window.count('role="switch"') == page.count('role="switch"') - 2
        assert ("no &lt;keys&gt;" in window, "One window" in window, "Desktop :1" in window) == (True, True, False)
        node.shared = [DESK, SILENT]
        desk = {"csrf": csrf, "session": DESK["session"]}
        done = await client.post("/remote", data=desk | {"do": "allow", "right": "keyboard", "once": "1"})
        assert (done.status_code, done.headers["location"]) == (303, "/remote")
        usual = {"session": DESK["session"], "node": "", "once": False, "watch": False, "days": 30, "rights": []}
        usual |= {"interactive": True, "code": ""}
        assert node.asked.pop() == usual | {"do": "allow", "rights": ["keyboard"], "once": True}
        invited = await client.post("/remote", data=desk | {"do": "invite", "watch": "1"})
        assert "<code>lucid-visit:abc</code>" in invited.text
        assert "<svg" in invited.text
        assert node.asked == [usual | {"do": "invite", "watch": True}]
        for wrong, said in (
            ({"do": "end"}, "begins with &lt;b&gt;."),
            ({"do": "again", "days": "x²"}, "Enter a number of days"),
        ):
            refused = await client.post("/remote", data=desk | wrong)
            assert (refused.status_code, said in refused.text) == (409, True)
        assert (await client.get("/remote/../film.mp4")).status_code == 404
        assert (await client.get("/remote/abcd/film.mp4")).status_code == 400
        kept = (await client.get("/static/live.js")).headers["etag"]
        assert (await client.get("/static/live.js", headers={"if-none-match": kept})).status_code == 304
        await signed_in(client, accounts, "observer")
        film = f"/remote/{DESK['session']}/film.mp4"
        assert (await client.get(film)).status_code == 403, "who may not play recordings does not see this one either"
        seen = (await client.get("/remote")).text
        assert (seen.count("<form"), "321 ms" in seen, "&lt;i&gt;is off" in seen) == (1, True, True), "to sign out"


async def test_the_page_asks_for_admission_and_addresses_one_guest(tmp_path: Path) -> None:
    states = ("invited", "waiting", "admitted", "away", "ended")
    listed = {state: LISTED | {"node": f"{number}" * 64, "state": state} for number, state in enumerate(states)}
    listed["waiting"] |= {"name": "<i>Bob", "code": "939 462"}
    listed["away"] |= {"rights": ["keyboard", "upload"], "once": ["upload"]}
    listed["admitted"]["node"] = DESK["asks"][0]["node"]
    nodes = {state: guest["node"] for state, guest in listed.items()}
    async with served(tmp_path) as (client, accounts, node):
        sent = {"csrf": await signed_in(client, accounts), "session": DESK["session"], "node": nodes["waiting"]}
        node.shared = [DESK | {"guest_list": [*listed.values()], "admit": "ask", "reused": 2}]
        page = (await client.get("/remote")).text
        for said in ("Admit “&lt;i&gt;Bob”? Code 939 462", "Upload files once", "(2 attempts)"):
            assert said in re.sub("<.*?>", "", page)

        def addressed(do: str) -> set[str]:
            return {*re.findall(rf'name="do" value="{do}"><input type="hidden" name="node" value="(\w+)"', page)}

        assert addressed("admit") == addressed("refuse") == {nodes["waiting"]}
        assert addressed("end") == {*nodes.values()} - {nodes["ended"], nodes["waiting"]}
        assert addressed("allow") == addressed("deny") == {nodes["admitted"], nodes["away"]}
        card = page.partition(f'id="p{DESK["session"][:12]}{nodes["away"]}"')[2].partition("</ul>")[0]
        assert re.findall(r'aria-checked="true">([^<]*\w)', card) == ["Keyboard", "Upload files"]
        for fields in ({"do": "admit", "level": "full"}, {"do": "refuse"}, {"do": "allow", "right": "mouse"}):
            assert (await client.post("/remote", data=sent | fields)).status_code == 303
        assert [(one["do"], one.get("level"), one.get("only")) for one in node.asked] == [
            ("admit", "full", None),
            ("refuse", None, None),
            ("allow", None, True),
        ]
    entries = {(action, details.get("node"), details.get("level")) for _, action, _, details in logged(tmp_path)}
    assert {("desk admit", nodes["waiting"], "full"), ("desk refuse", nodes["waiting"], None)} < entries


async def test_filtered_events_report_guest_requests_but_not_latency_changes(tmp_path: Path) -> None:
    async with served(tmp_path) as (client, accounts, node):
        changes = ChangeFeed(DaemonClient(Home(tmp_path)), look_s=0.01)
        quiet = [DESK | {"asks": [], "guests": [GUEST | line]} for line in ({}, {"signed": 99}, {"ms": 340})]
        node.coming = iter([[one] for one in (*quiet, DESK)])  # connection metrics change constantly
        watching = changes.stream("now", lambda: True, frozenset({"desk"}))
        assert (await anext(watching)).startswith("retry")
        with trio.fail_after(PATIENCE_S):
            told = await anext(watching)
        assert ("event: desk" in told, '"right": "keyboard"' in told) == (True, True)
        node.shared = []
        with trio.fail_after(PATIENCE_S):
            assert '"state": "gone"' in await anext(watching)
        await watching.aclose()  # type: ignore[attr-defined]
        assert len(await events(changes, "", 7)) == 7, "all kinds, unless one is chosen"
        reads, operates = bearer(accounts, Scope.READ_SESSIONS), bearer(accounts, Scope.OPERATE)
        assert (await client.get("/api/v1/events?only=desks", headers=reads)).status_code == 400
        assert (await client.get("/api/v1/desks", headers=reads)).json() == {"desks": []}
        sent = {"session": DESK["session"], "do": "deny"}
        for headers, status in ((reads, 403), (operates, 200)):
            assert (await client.post("/api/v1/desk", headers=headers, json=sent)).status_code == status
        assert node.asked == [sent]


@pytest.mark.parametrize("scope", [Scope.WATCH, Scope.OPERATE])
async def test_only_an_operator_gets_verification_codes(tmp_path: Path, scope: Scope) -> None:
    async with served(tmp_path) as (client, accounts, node):
        by_link = {"by_link": True, "code": "939 462"}
        node.shared = [DESK | {"guests": [GUEST | by_link], "guest_list": [LISTED | by_link]}]
        client.headers["authorization"] = (
            f"Bearer {accounts.issue_token('one', frozenset({Scope.READ_SESSIONS, scope}))}"
        )
        answers = [await client.get(path) for path in ("/api/v1/desks", "/remote")]

        def revoke_at_second_poll() -> Iterator[list[dict[str, Any]]]:
            yield node.shared
            accounts.revoke("one")

        node.coming = revoke_at_second_poll()
        client.app.state.changes = ChangeFeed(DaemonClient(Home(tmp_path)), look_s=0.01)
        answers.append(await client.get("/api/v1/events?only=desk"))
    for answer in answers:
        assert (GUEST["node"] in answer.text, "939 462" in answer.text) == (True, scope is Scope.OPERATE)


async def test_outage_of_a_link_is_shown_without_a_job_and_while_a_guest_is_connected(tmp_path):
    async with served(tmp_path) as (client, accounts, node):
        await signed_in(client, accounts)
        node.shared = [DESK | {"reachability": "unreachable", "problem": "no <relay>"}]
        page = (await client.get("/remote")).text
        assert "guests cannot join or return" in page
        assert "No &lt;relay&gt;" in page
