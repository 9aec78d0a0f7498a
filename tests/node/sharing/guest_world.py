"""A real shared desktop whose every output is checked against the model, and the steps that can happen to it.

Each step is possible in every state, so guests skip, repeat and reorder the protocol's steps. They acknowledge and
confirm only when a step says so.
"""

import json
from collections import Counter
from contextlib import suppress
from itertools import count, product

import trio
from blake3 import blake3
from trio.testing import MemoryReceiveStream, wait_all_tasks_blocked

from node.sharing.clipboards.clipboard import PICTURE
from node.sharing.connections.entrance import Entrance, serve_guest
from node.sharing.connections.guest_rights import Level
from node.sharing.connections.guests import GuestRefusedError
from node.sharing.files.shared_folder import SharedFiles
from node.sharing.files.transfer_storage import PNG
from node.sharing.policies.policy import PolicyViolationError
from node.sharing.protocol import PIECE_BYTES, SharingMessage
from node.sharing.protocol import SharingMessageKind as Kind
from pipeline.proofs.manifest import Role, consent
from pipeline.proofs.rights import RIGHT_NAMES, Right
from pipeline.stream import Fragment
from tests.node.sharing.desktop_harness import KEYS, NETWORK, OPENING, DesktopHarness
from tests.node.sharing.guest_model import LEVELS, Model, ModelGuest

FILES = {"small": b"small", "other": b"another", "large": bytes(3 * PIECE_BYTES + 1), "tool.exe": b"MZ", "empty": b""}
UPLOAD = PNG + b"in two parts"
CONSENT = consent(OPENING.session, OPENING.policy, OPENING.started)
SIGNATURES = [keys.sign("consent", NETWORK, CONSENT) for keys in KEYS[:3]]
CHANNELS = {
    Kind.FRAME: "video",
    Kind.EPOCH: "video",
    Kind.MONITORS: "video",
    Kind.CHAT: "chat",
    Kind.SOUND: "sound",
    Kind.COPIED: "copy",
    Kind.PICTURE: "copy",
    Kind.LIST: "download",
}
GUEST = [0, 0, 0, 1, 1, 2]
"""The last guest is an observer."""
STEPS = dict[tuple, float]()
"""The weight of each step with its arguments."""


def step(weight, *arguments):
    """Make a method a step that is drawn `weight` times as often as the rarest, with any of the arguments."""

    def register(method):
        variants = list(product([method.__name__], *arguments))
        STEPS.update({variant: weight * times / len(variants) for variant, times in Counter(variants).items()})
        return method

    return register


class Wire(trio.abc.Stream):
    """The owner's end of one stream. `on_message` sees each message at the moment that it is sent."""

    def __init__(self, guest, on_message, right="", item=None):
        self.guest, self.right, self.item = guest, right, item
        self._on_message = on_message
        self._incoming = MemoryReceiveStream()
        self.is_open = True
        self.opened_s = trio.current_time()
        self.last = {}
        """The content of the last message of each kind."""
        self.at = 0
        self.is_in = False

    def write(self, kind, content):
        if self.is_open:
            data = content if isinstance(content, bytes) else json.dumps(content).encode()
            self._incoming.put_data(SharingMessage(kind, data).pack())

    def cut(self):
        self.is_open = False
        self._incoming.put_eof()

    async def send_all(self, data):
        if not self.is_open:
            raise trio.BrokenResourceError
        while data:
            end = 5 + int.from_bytes(data[1:5], "big")
            self.last[Kind(data[0])] = data[5:end]
            self._on_message(self, Kind(data[0]), data[5:end])
            data = data[end:]
        await trio.lowlevel.checkpoint()

    async def receive_some(self, max_bytes=None):
        return await self._incoming.receive_some(max_bytes)

    async def wait_send_all_might_not_block(self):
        await trio.lowlevel.checkpoint()

    async def aclose(self):
        self.is_open = False


class World:
    """One session. `moved` counts what has passed by channel, so that a test can tell that something did."""

    def __init__(self, nursery, clock, folder, policy, moved, *, asks):
        self.nursery, self.clock, self.folder, self.moved = nursery, clock, folder, moved
        self.guests = [ModelGuest(keys.public, watches=number == 2) for number, keys in enumerate(KEYS[:3])]
        self.by_node = {guest.node: guest for guest in self.guests}
        self.model = Model(self.guests, policy, trio.current_time, asks=asks)
        self.stage = DesktopHarness(nursery, policy=policy, asks=asks)
        self.desktop, self.trail, devices = self.stage.desk, self.stage.trail, self.stage.devices
        devices.apply, devices.put, devices.offer, devices.watch = self._apply, self._put, self._offer, self._watch
        self.stage.now = 0
        self.desktop.point = self._point
        files = SharedFiles(folder, self.desktop)
        self.entrance = Entrance(self.desktop, files=files)
        self.secrets = [self.desktop.invite(10**9, watches=guest.watches)[0] for guest in self.guests]
        self.connections = {}
        self.transfers = []
        self.expected = Counter()
        """What the trail must account for, by guest and by what is counted."""
        self.cancels = Counter()
        self.numbers = count(1)
        self.frames = count(1)
        self.picture = (0, b"")
        self.copied_to, self.injected = [], []
        self.versions = Counter()
        nursery.start_soon(files.announce)
        nursery.start_soon(self._read_chat)
        nursery.start_soon(self.desktop.share_clipboard, files.set_copied_image)
        nursery.start_soon(self.desktop.monitor_guests)
        nursery.start_soon(self.desktop.enforce_time_limits)

    # ------------------------------------------------------------------ what the desktop does

    def _pass(self, guest, channel, item=None):
        self.model.check(guest, channel, item)
        self.moved[channel] += 1

    def _on_connection(self, wire, kind, content):
        guest = wire.guest
        if kind in CHANNELS:
            self._pass(guest, CHANNELS[kind])
        match kind, json.loads(content) if kind in {Kind.RIGHTS, Kind.CHAT} else None:
            case Kind.TERMS, _:
                guest.has_arrived = True
            case Kind.RIGHTS, {"expired": True}:
                assert trio.current_time() - wire.opened_s >= 600, "a dialog expired early"
            case Kind.RIGHTS, fields if "waiting" not in fields and not wire.is_in:
                self.model.check(guest, "video")
                wire.is_in = True
                guest.came_s = trio.current_time() if guest.came_s is None else guest.came_s
                self.expected[guest.node.hex(), "connections"] += 1
            case Kind.CHAT, {"from": author, "text": text}:
                lines = [(fields["node"], fields["text"]) for event, fields in self.trail if event == "chat"]
                assert (author, text) in lines, "a chat line is not in the trail"
            case Kind.COPIED, _:
                self.copied_to.append(guest)
                self.expected[guest.node.hex(), "copied texts"] += 1
            case Kind.NO, _:
                wire.cut()

    def _on_transfer(self, wire, kind, content):
        is_upload = wire.item[0] == "upload"
        if kind is Kind.NO:
            assert json.loads(content), "a refusal has no reason"
            wire.cut()
        elif kind is Kind.GO:
            wire.at = json.loads(content)["at"]
            if not is_upload:  # a queued download gets the content that is there when it starts
                name = wire.item[1]
                wire.content = self.picture[1] if wire.right == "copy" else (self.folder / name).read_bytes()
                wire.item = ("download", name, self.picture[0] if wire.right == "copy" else self.versions[name])
                self.model.check(wire.guest, wire.right, wire.item)
        elif not (is_upload and kind is Kind.WHOLE):
            size = int.from_bytes(content, "big") - wire.at if is_upload else len(content) * (kind is Kind.DATA)
            self._pass(wire.guest, wire.right, wire.item)
            assert not (self.model.policy.no_files and wire.item[1].endswith(".exe")), "a forbidden file passed"
            self.model.spend(wire.guest, wire.right, wire.item)
            self.expected[wire.guest.node.hex(), f"bytes of {wire.right}"] += size
            wire.at += size

    def _apply(self, event, _coming):
        self._pass(self.guests[event.values[0] - ord("0")], event.right)
        self.injected.append(event.right)
        return True

    def _point(self, node, position):
        if position:
            self._pass(self.by_node[node], "pointer")

    async def _read_chat(self):
        with self.desktop.chat.listen(lambda sender, _text: self._pass(self.by_node[sender.node], "chat")):
            await trio.sleep_forever()

    async def _put(self, text):
        guest = self.guests[int(text)]
        self._pass(guest, "paste")
        self.model.spend(guest, "paste")
        self.expected[guest.node.hex(), "pasted texts"] += 1
        return True

    async def _offer(self, content):
        assert content == {PICTURE: UPLOAD}
        return True

    async def _watch(self, may_leave, copied, pictured, *_):
        self.may_leave, self.copied, self.pictured = may_leave, copied, pictured

    # ------------------------------------------------------------------ the owner's steps

    @step(
        5,
        [*RIGHT_NAMES, "download", "upload"],
        ["once", "yes", "yes", "no"],
        [None, None, None, 0, 0, 1, 2],
    )
    async def allow(self, right, grant, number):
        only = None if number is None else self.guests[number]
        if only is None or (only.has_arrived and not only.is_ended):
            with suppress(PolicyViolationError):
                self.desktop.allow(Right(right), yes=grant != "no", once=grant == "once", node=only and only.node)
            if right in self.model.policy.rights:
                self.model.change(right, grant, only)

    @step(4, GUEST, [None, *LEVELS])
    async def admit(self, number, level):
        guest = self.guests[number]
        if self.model.asks and guest.has_agreed and not (guest.is_approved or guest.is_ended):
            self.model.admit(guest, level)
            self.desktop.admit(self.desktop.guest_list.find(guest.node.hex()), level and Level(level))

    @step(1, GUEST)
    async def end(self, number):
        guest = self.guests[number]
        if guest.has_arrived and not guest.is_ended:
            guest.is_ended, guest.own, guest.spent_on = True, {}, {}
            await self.desktop.end(self.desktop.guest_list.find(guest.node.hex()).node)

    @step(3, GUEST)
    async def invite_again(self, number):
        guest = self.guests[number]
        if guest.is_ended:
            with suppress(GuestRefusedError):
                secret = self.desktop.invite(10**9, watches=guest.watches)[0]
                self.desktop.redeem(secret, guest.node)
                self.secrets[number] = secret
                guest.is_ended = guest.has_agreed = guest.is_approved = False

    @step(5, [*7 * [""], "pause", "gap", "question"])
    async def interrupt(self, by):
        model = self.model
        model.is_paused, model.has_gap, model.is_confirming = by == "pause", by == "gap", by == "question"
        self.desktop.suspend(is_confirming=model.is_confirming)
        self.desktop.set_recording_state(is_paused=model.is_paused, missing="no display" * model.has_gap)

    @step(1, [3, 3, 61, 301, 601])
    async def wait(self, seconds):
        self.clock.jump(seconds)
        self.stage.now = round(1000 * trio.current_time())
        await wait_all_tasks_blocked()

    @step(2)
    async def show(self):
        self.stage.show_frame(next(self.frames), key=True)
        self.desktop.sound(Fragment(b"sound", 0, 0))
        self.desktop.say(text := f"line {next(self.numbers)}")
        await wait_all_tasks_blocked()
        for wire in self._admitted("chat"):
            assert self.model.has_gap or json.loads(wire.last[Kind.CHAT])["text"] == text, "a guest missed the chat"

    @step(2, [False, True])
    async def copy(self, is_picture):
        if self.may_leave() and is_picture:
            self.picture = (self.picture[0] + 1, PNG + b"%d" % next(self.numbers))
            self.pictured(self.picture[1])
        elif self.may_leave():
            self.copied("text")
        await wait_all_tasks_blocked()
        while self.copied_to:  # one copy is one use, however many guests get it
            self.model.spend(self.copied_to.pop(), "copy")

    @step(1)
    async def change_file(self):
        self.versions["small"] += 1
        (self.folder / "new").write_bytes(b"small" + b"+" * self.versions["small"])
        (self.folder / "new").replace(self.folder / "small")

    # ------------------------------------------------------------------ the guests' steps

    def _admitted(self, channel):
        wires = [wire for wire in self.connections.values() if wire.is_open and wire.is_in]
        return [wire for wire in wires if not self.model.objection(wire.guest, channel)]

    async def _open(self, wire, kind, content):
        self.nursery.start_soon(serve_guest, self.entrance, wire.guest.node, wire)
        wire.write(kind, content)
        await wait_all_tasks_blocked()
        return wire

    def _write(self, number, kind, content):
        if wire := self.connections.get(number):
            wire.write(kind, content)

    @step(1, GUEST)
    async def open_link(self, number):
        """Complete only a link's handshake, which is enough to open a file stream."""
        with suppress(GuestRefusedError):
            self.desktop.redeem(self.secrets[number], self.guests[number].node)
            self.guests[number].has_arrived = True

    @step(1, GUEST)
    async def use_link_again(self, number):
        if self.guests[number].has_arrived:
            stranger = ModelGuest(KEYS[3].public, watches=False)
            wire = await self._open(Wire(stranger, self._on_connection), Kind.HELLO, self.secrets[number])
            assert wire.last.keys() == {Kind.NO}
            self.expected[stranger.node.hex(), "second uses"] += 1

    @step(6, GUEST, [True, True, True, False])
    async def connect(self, number, agrees):
        wire = Wire(self.guests[number], self._on_connection)
        self.connections[number] = await self._open(wire, Kind.HELLO, self.secrets[number])
        if agrees:
            await self.agree(number)
        elif Kind.TERMS not in wire.last:
            wire.write(Kind.OPTIONS, ["chat"])

    @step(1, GUEST)
    async def agree(self, number):
        if (wire := self.connections.get(number)) and wire.is_open:
            wire.guest.has_agreed = True
            wire.write(Kind.CONSENT, SIGNATURES[number])
            wire.write(Kind.OPTIONS, ["chat"])

    @step(2, GUEST)
    async def disconnect(self, number):
        if wire := self.connections.get(number):
            wire.cut()

    @step(4, GUEST)
    async def use_input(self, number):
        self.injected.clear()
        entry = {"stream": f"page {next(self.numbers)}", "epoch": 0, "n": 1, "at": 0, "seen": 0}
        self._write(number, Kind.INPUT, entry | {"do": [["m", ord(str(number)), 0], ["t", str(number)]]})
        self._write(number, Kind.POINT, {"x": 1, "y": 1})
        self._write(number, Kind.CHAT, b"line %d" % next(self.numbers))
        await wait_all_tasks_blocked()
        guest = self.guests[number]
        if self.model.grant(guest, "keyboard") == "yes" and self.connections.get(number) in self._admitted("keyboard"):
            assert "keyboard" in self.injected, "allowed input was dropped"

    @step(2, GUEST)
    async def paste(self, number):
        self._write(number, Kind.PASTE, b"%d" % number)

    @step(1, GUEST)
    async def acknowledge_frame(self, number):
        if (wire := self.connections.get(number)) and Kind.FRAME in wire.last:
            wire.write(Kind.SHOWN, wire.last[Kind.FRAME][:4])

    async def _start(self, guest, right, item, kind, request):
        is_refused = guest.has_arrived and self.model.objection(guest, right, guest.spent_on.get(right))
        is_repeated = any(wire.item == item and wire.guest is guest for wire in self.transfers if kind is Kind.OFFER)
        picture = {"as": PICTURE} if right in {"copy", "paste"} else {}
        wire = await self._open(Wire(guest, self._on_transfer, right, item), kind, request | picture)
        self.transfers.append(wire)
        assert is_repeated or not is_refused or Kind.NO in wire.last, f"{right} passed: {is_refused}, but no refusal"
        return wire

    @step(8, GUEST, [*FILES, "picture.png"], [0, 0, 2])
    async def download(self, number, name, at):
        right, request = "download" if name in FILES else "copy", {"name": name, "at": at, "version": ""}
        await self._start(self.guests[number], right, ("download", name), Kind.FETCH, request)

    @step(4, GUEST, ["a.txt", "a.exe", "image.png"], [None, None, 0])
    async def upload(self, number, name, ident):
        """Send the first part of a file. With an `ident`, this can resume an earlier upload."""
        ident = f"{name} {next(self.numbers) if ident is None else ident}"
        right, offer = "paste" if name == "image.png" else "upload", {"id": ident, "name": name, "size": len(UPLOAD)}
        wire = await self._start(self.guests[number], right, ("upload", name, ident), Kind.OFFER, offer)
        if Kind.GO in wire.last and not wire.at:
            wire.write(Kind.DATA, UPLOAD[:9])

    @step(7, [1, 1, 2, 3], ["finish", "finish", "acknowledge", "break", "cancel", "pretend"])
    async def continue_transfer(self, back, how):
        running = [wire for wire in self.transfers if wire.is_open and Kind.GO in wire.last]
        for wire in running[-back:][:1]:
            if how == "break":
                wire.cut()
            elif how == "cancel":
                self.cancels[wire.guest.node.hex()] += 1
                wire.write(Kind.NO, "cancelled by the guest")
            elif wire.item[0] == "upload":
                if wire.at < len(UPLOAD) and how != "pretend":
                    wire.write(Kind.DATA, UPLOAD[wire.at :])
                if how != "acknowledge":
                    wire.write(Kind.WHOLE, {"digest": blake3(UPLOAD).hexdigest()})
            else:
                await self._continue_download(wire, how)

    async def _continue_download(self, wire, how):
        if how != "pretend" and Kind.WHOLE not in wire.last:
            wire.write(Kind.TOOK, wire.at.to_bytes(8, "big"))
            await wait_all_tasks_blocked()
        if how != "acknowledge":
            lines = len(self.trail)
            wire.write(Kind.WHOLE, {"digest": blake3(wire.content).hexdigest()})
            await wait_all_tasks_blocked()
            if any(kind == wire.right for kind, _ in self.trail[lines:]):
                assert wire.at == len(wire.content), "the trail says that an incomplete download is complete"
                if wire.guest.spent_on.get(wire.right) == wire.item:
                    del wire.guest.spent_on[wire.right]

    # ------------------------------------------------------------------ the checks

    async def settle(self):
        """Let a step take effect, and check what must hold between steps."""
        await wait_all_tasks_blocked()
        await self.wait(0.25)
        listed = {guest.node: guest.state == "ended" for guest in self.desktop.guest_list}
        arrived = {guest.node: guest.is_ended for guest in self.guests if guest.has_arrived}
        assert listed == arrived, "the guest list is wrong"
        entered = [
            (Role.OBSERVER if guest.watches else Role.CLIENT, guest.node)
            for guest in self.guests
            if guest.came_s is not None
        ]
        assert sorted((one.role, one.key) for one in self.stage.participants) == sorted(entered), (
            "the manifest is wrong"
        )

    async def close(self):
        """End the session as the host does, and check the trail as it is when it closes."""
        for guest in self.guests:
            guest.is_ended = True
        await self.desktop.close()
        self.clock.autojump_threshold = 0
        await self.entrance.streams.drain()
        recorded, cancels = Counter(), Counter()
        for kind, fields in self.trail:
            recorded += _accounted(kind, fields)
            cancels[fields.get("node")] += fields.get("reason") == "cancelled by the guest"
        assert recorded == self.expected, (
            f"the trail is wrong: {(recorded - self.expected) + (self.expected - recorded)}"
        )
        assert cancels <= self.cancels, "the trail invents a cancellation"
        arrived = {fields["node"] for kind, fields in self.trail if kind == "arrive"}
        assert arrived == {guest.node.hex() for guest in self.guests if guest.has_arrived}
        stored = {path.name: path.read_bytes() for path in self.folder.iterdir() if path.name not in FILES}
        assert stored == {fields["name"]: UPLOAD for kind, fields in self.trail if kind == "upload"}


def _accounted(kind, fields):
    match kind, fields:
        case _, {"node": node, "size": size}:
            return Counter({(node, f"bytes of {fields.get('right', kind)}"): fields.get("passed", size)})
        case "copy", {"nodes": nodes}:
            return Counter((node, "copied texts") for node in nodes)
        case "paste" | "guest" | "reused", {"node": node}:
            return Counter([(node, {"paste": "pasted texts", "guest": "connections", "reused": "second uses"}[kind])])
    return Counter()
