"""Clock-driven inputs to a node's state machine, tested on virtual time."""

from types import SimpleNamespace

import trio
import trio.testing

from consensus.calendar import Timeline
from consensus.ids import Millis, Network, NodeId
from node.net.addresses import AddressBook
from node.net.presence import Presence

CALENDAR = Timeline(Millis(0), slot_ms=1000, hour_slots=2, era_hours=3)


def test_registry_precedes_each_eras_first_epoch_without_directory_changes() -> None:
    told = list[str]()

    def now() -> Millis:
        return Millis(CALENDAR.starts(5) + round(trio.current_time() * 1000))

    host = SimpleNamespace(on_fact=lambda *_: None, clock=SimpleNamespace(now=now), step=lambda step: step(now()))
    peer = SimpleNamespace(
        logs=SimpleNamespace(directory=SimpleNamespace(chains=list)),
        on_seed=lambda _now, epoch, _seed: told.append(f"HOUR {epoch}"),
        on_registry=lambda _now, era, _listed: told.append(f"ERA {era}"),
    )

    async def live() -> None:
        presence = Presence(host, peer, AddressBook(NodeId(bytes(32)), {}), CALENDAR, Network(bytes(32)))
        with trio.move_on_after(9):
            await presence.run()

    trio.run(live, clock=trio.testing.MockClock(autojump_threshold=0))
    assert told == ["ERA 1", "HOUR 5", "ERA 2", "HOUR 6", "HOUR 7", "HOUR 8", "ERA 3", "HOUR 9"]
