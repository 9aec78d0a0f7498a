"""Handlers that list and remove the owner's devices. Commands run them directly when no daemon is running."""

from collections import Counter

from consensus.ids import Millis
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.exits import NotFoundError, UsageError
from node.sessions import calls
from node.sessions.devices.roster import DeviceRoster, KnownDevice
from node.sessions.id_prefix import is_id_prefix
from node.sessions.index.annotations import Annotations
from node.sessions.library import SessionLibrary
from node.store.index import Device
from node.text.ordinary_text import fold_text


class DeviceApi:
    """The handlers of `devices` and `remove_device`."""

    def __init__(self, library: SessionLibrary, annotations: Annotations) -> None:
        self._annotations = annotations
        self._roster = DeviceRoster(library, annotations)

    def register(self, control: ControlServer) -> None:
        control.register(calls.DEVICES, self._devices)
        control.register(calls.REMOVE_DEVICE, self._remove)

    async def _devices(self, _request: Request[NoFields]) -> calls.DeviceList:
        return await self._list()

    async def _list(self) -> calls.DeviceList:
        """List the devices, marking those that were paired with the same single-use offer."""
        roster, devices = self._roster, await self._annotations.devices()
        known = roster.known()
        listed = {device.node for device in devices}
        devices += [Device(Millis(row.heard), node, "") for node, row in known.items() if node not in listed]
        uses = Counter(device.offer for device in devices if device.offer)
        rows = [
            calls.DeviceRow(
                node=node.hex(),
                name=name,
                at=at,
                offer=offer.hex() or None,
                reused=uses[offer] > 1,
                state="this" if node == roster.me else roster.state(node).value,
                heard=known.get(node, KnownDevice()).heard or None,
            )
            for at, node, name, offer in devices
        ]
        return {"devices": rows, "problems": await roster.report(), "needs_rotation": roster.needs_rotation()}

    async def _remove(self, request: Request[calls.RemoveDeviceArguments]) -> calls.DeviceList:
        wanted = fold_text(request.args["device"])
        matches = [
            device
            for device in await self._roster.others()
            if fold_text(device.name) == wanted or (is_id_prefix(wanted) and device.node.hex().startswith(wanted))
        ]
        if not matches:
            raise NotFoundError(
                f"no other device is called {request.args['device']}: `lucid-node pair devices` lists them"
            )
        if len(matches) > 1:
            raise UsageError(f"{len(matches)} devices match: give the ID that `lucid-node pair devices` shows")
        await self._roster.remove(matches[0].node)
        return await self._list()
