"""A real daemon's results have exactly the declared fields and types."""

from pathlib import Path
from typing import Any

import pytest

from consensus.ids import NodeId
from node.exits import UsageError
from node.web.call_catalog import CALLS
from tests.node.control.declared import checked_call
from tests.node.sessions.networks import Network, record, until
from tests.pipeline.sessions import small

pytestmark = pytest.mark.component


async def test_the_results_of_a_running_daemon_are_as_declared(tmp_path: Path) -> None:
    network = Network(tmp_path)
    async with network.node(network.server) as daemon:
        daemon.addresses = ()  # in-memory swarm addresses have no text form
        assert daemon.control.calls.keys() <= CALLS.keys()

        async def call(call_name: str, **args: Any) -> dict[str, Any]:
            return await checked_call(daemon.control, call_name, args)

        made = small()
        session = made.opening.session.hex()
        await record(daemon, made)
        await until(lambda: daemon.chain is not None and daemon.chain.balance is not None)
        status = await call("status")
        assert status["chain"]
        assert status["account"]
        assert status["newest"]
        assert (await call("sessions"))["sessions"]
        for name in ("leaks", "explain", "members", "anchors", "devices", "rewards", "leave", "desks", "collect"):
            await call(name)
        for name in ("peers", "routing_table", "blocks"):
            await call(name)
        assert "no usable address" in (await call("ping", node="ab" * 32))["reason"]
        assert not (await call("lookup", node="ab" * 32))["found"]
        daemon.peer.refuse(daemon.host.clock.now(), NodeId(b"\xab" * 32))
        (banned,) = (await call("peers"))["peers"]
        assert (banned["state"], banned["next_attempt"]) == ("banned", banned["banned_until"])
        assert "has banned it" in (await call("ping", node="ab" * 32))["reason"]
        for name, wrong in (("ping", {"node": "x"}), ("lookup", {"node": daemon.me.hex()}), ("blocks", {"slots": 241})):
            with pytest.raises(UsageError):
                await call(name, **wrong)
        assert (await call("governance"))["parameters"]
        assert (await call("holdings", times=[made.opening.started]))["holdings"]
        await call("chain_sessions", hours=1)
        with pytest.raises(UsageError, match="must be a list of session IDs"):
            await call("anchors", sessions=["not hex"])

        await call("label", session=session, text="a label")
        await call("note", session=session, text="a note")
        await call("note", session=session, text="a mistake")
        await call("remove_note", session=session, text="a mistake")
        assert (await call("hold", session=session, reason="a reason"))["holds"]
        assert (await call("annotations"))["sessions"]
        await call("release", session=session)
        await call("add_bookmark", session=session, position=5, text="a comment", author="ann")
        (bookmark,) = (await call("bookmarks", session=session))["bookmarks"]
        await call("remove_bookmark", session=session, id=bookmark["id"])
        await call("session_key", session=session)
        await call("restore", session=session)

        ids = {"session": session, "network": daemon.network.hex()}
        await call("consent", **ids, policy="00" * 32, started=1)
        await call("seen", **ids, digest="00" * 32, first=1, last=2, frames=2)
        await call("meet", session=session)

        await call("delete_unknown", look=True)
        await call("delete", session=session)
        assert (await call("deletion_plan", sessions=[session]))["sessions"][0]["deletion"]
