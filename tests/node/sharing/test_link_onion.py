"""The owner of a link learns of each outage, and a device that drops has its address probed."""

import io
import json
from unittest.mock import Mock

import trio

from node.access.visiting.visits import DeviceSession
from node.commands.desktop.share_terminal import ShareTerminal
from node.home.data_directory import Home
from node.sharing.links.link_onion import LinkWatch
from node.text.console import Console
from node.tor.reachability import AddressState, Reachability


def test_each_outage_and_its_end_are_printed_once(tmp_path):
    console = Console(as_json=True, out=io.StringIO())
    terminal = ShareTerminal(Home(tmp_path), console, "owner")
    watch = LinkWatch(lambda reachability: terminal.on_link_state(bytes(32), reachability))
    for state in [
        "connecting",
        "reachable",
        "reachable",
        "unreachable",
        "connecting",
        "unreachable",
        "reachable",
        "connecting",
    ]:
        watch.update(Reachability(AddressState(state)))
    lines = [
        (line["reachability"], "reachable" in line) for line in map(json.loads, console.out.getvalue().splitlines())
    ]
    assert lines == [("reachable", True), ("unreachable", False)] * 2


def test_device_causes_a_probe_only_by_losing_the_last_connection_of_a_running_visit():
    visit = DeviceSession(Mock(needs_admission=False), "", on_drop := Mock())

    async def attend():
        with visit.attended(), visit.attended():
            pass
        with visit.attended():
            visit.end("revoked")

    trio.run(attend)
    on_drop.assert_called_once()
