"""A real tor attaches no stream to a circuit that Lucid has built by hand."""

import secrets

import pytest
import trio

from node.tor.control import open_control
from tests.system.waiting import PATIENCE_S

pytestmark = pytest.mark.component


async def test_probe_circuit_carries_no_stream_unlike_a_general_one(private_tor):
    """The private network has no exits. A lookup that names its relay needs none, and the relay refuses it unresolved.

    tor attaches a new stream at once if it has a suitable circuit, so a general probe would get this one.
    """
    async with open_control(private_tor.controls[2]) as control, control.events("CIRC", "STREAM") as events:
        statuses = (await control.info("orconn-status")).splitlines()
        relay = next(line.split()[0].partition("~")[0] for line in statuses if line.endswith(" CONNECTED"))
        name = f"{secrets.token_hex(8)}.invalid"
        await control.command(f"MAPADDRESS {name}={name}.{relay[1:]}.exit")
        probe = await control.begin_circuit([relay])
        with trio.fail_after(PATIENCE_S):
            while (await events.receive()).words[:2] != [probe, "BUILT"]:
                pass
            await control.command(f"RESOLVE {name}")
            general = (await control.command(f"EXTENDCIRCUIT 0 {relay}")).lines[0].removeprefix("EXTENDED ")
            while (words := (await events.receive()).words)[1] != "SENTRESOLVE":
                pass
        for circuit in (probe, general):
            await control.close_circuit(circuit)
        assert words[2] != probe
