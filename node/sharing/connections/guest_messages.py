"""Handles the messages that a connected guest sends to a shared desktop."""

import json
from typing import Any

from node.exits import UsageError
from node.sharing.clipboards.clipboard import TEXT_BYTES_MAX
from node.sharing.connections.chat import chat_text
from node.sharing.connections.guest_rights import GuestChannel
from node.sharing.connections.guests import Guest, display_name
from node.sharing.files.file_transfer import parse_fields
from node.sharing.host.desktop import SharedDesktop
from node.sharing.input.events import COORDINATE_MAX
from node.sharing.protocol import (
    BadMessageError,
    SharingMessage,
    SharingMessageKind,
)
from node.sharing.view_receipts import receipt_fields, verify_view_receipt
from pipeline.proofs.rights import Right, known_rights


async def handle_message(desktop: SharedDesktop, guest: Guest, message: SharingMessage) -> None:
    """Handle a guest's message, as far as the guest's rights allow."""
    if message.kind in {SharingMessageKind.INPUT, SharingMessageKind.PASTE} and guest in desktop.guests:
        guest.inputs += 1
        desktop.received[guest.node] = {"since": guest.since, "count": guest.inputs}
    match message.kind:
        case SharingMessageKind.RDP if guest in desktop.connections:
            await guest.handle_rdp_data(message.content)
        case SharingMessageKind.SHOWN:
            guest.acknowledge(int.from_bytes(message.content, "big"))
            desktop.broadcast.ask_for_keyframe([guest])
        case SharingMessageKind.HELLO if guest in desktop.connections:
            _set_name(desktop, guest, display_name(message.content.decode(errors="replace")))
        case SharingMessageKind.INPUT if not guest.watches and _may(desktop, guest, GuestChannel.VIDEO):
            _queue_input(desktop, guest, json.loads(message.content))
        case SharingMessageKind.PASTE if message.content:  # an empty one would only erase the owner's clipboard
            await _paste(desktop, guest, message.content)
        case SharingMessageKind.RECEIPT:
            await _keep_receipt(desktop, guest, json.loads(message.content))
        case SharingMessageKind.ASK:
            for right in known_rights([message.content.decode()]):
                _request_right(desktop, guest, right)
        case _ if guest in desktop.connections:
            _handle_optional(desktop, guest, message)
        case _:
            pass


def _may(desktop: SharedDesktop, guest: Guest, channel: Right | GuestChannel) -> bool:
    """Return whether this is the guest's current connection, and may use a channel."""
    return guest in desktop.guests and not desktop.refusal(guest.node, channel)


def _set_name(desktop: SharedDesktop, guest: Guest, name: str) -> None:
    if name != guest.name and (listed := desktop.guest_list.get(guest.node)):
        desktop.note(guest, "name", name=name)
        guest.name = listed.name = name
        desktop.send_status()


def _queue_input(desktop: SharedDesktop, guest: Guest, content: object) -> None:
    if content.get("do") if isinstance(content, dict) else content:
        desktop.note_activity()
    if isinstance(content, list):
        desktop.input.receive_unnumbered(guest, content)
    elif isinstance(content, dict) and any(event.kind == "p" for event in desktop.input.receive(guest, content)):
        _request_right(desktop, guest, Right.PASTE)


async def _paste(desktop: SharedDesktop, guest: Guest, content: bytes) -> None:
    _request_right(desktop, guest, Right.PASTE)
    if not guest.gets_frames:  # an RDP client sends whatever its user copies, and its keys bypass the queue
        if _may(desktop, guest, Right.PASTE) and len(content) <= TEXT_BYTES_MAX:
            await desktop.paste(guest, content.decode())
    elif not guest.watches and _may(desktop, guest, GuestChannel.VIDEO):
        desktop.input.receive_unnumbered(guest, [["p", content.decode()]])


def _handle_optional(desktop: SharedDesktop, guest: Guest, message: SharingMessage) -> None:
    """Handle a message of one of the features that WELCOME offers."""
    match message.kind:
        case SharingMessageKind.OPTIONS if isinstance(wanted := json.loads(message.content), list):
            guest.note_welcome_answered()
            if "delivery" in wanted:
                guest.request_statements()
            if "chat" in wanted:
                desktop.chat.subscribe(guest)
            guest.takes_device_link |= "device" in wanted
        case SharingMessageKind.CHAT if _may(desktop, guest, GuestChannel.CHAT):
            try:
                text = chat_text(message.content.decode())
            except UsageError as error:
                raise BadMessageError(str(error)) from error
            desktop.note(guest, "chat", text=text)
            desktop.note_activity()
            desktop.chat.post(guest, text)
        case SharingMessageKind.RESIZE if desktop.resize and not desktop.grants.is_paused:
            size = parse_fields(message, width=int, height=int)
            if guest is next((other for other in desktop.recipients(GuestChannel.VIDEO) if not other.watches), None):
                desktop.resize(size["width"], size["height"])
        case SharingMessageKind.POINT if _may(desktop, guest, GuestChannel.POINTER):
            _point(desktop, guest, message)
        case _:
            pass


def _point(desktop: SharedDesktop, guest: Guest, message: SharingMessage) -> None:
    if json.loads(message.content) is None:
        desktop.point(guest.node, None)
        return
    position = parse_fields(message, x=int, y=int)
    desktop.note_activity()
    if not guest.has_pointed:
        guest.has_pointed = True
        desktop.note(guest, "point")
    x, y = (max(0, min(position[axis], COORDINATE_MAX)) for axis in "xy")
    desktop.point(guest.node, (x, y))


async def _keep_receipt(desktop: SharedDesktop, guest: Guest, fields: Any) -> None:
    was_in = any(participant.key == guest.node for participant in desktop.participants)
    if was_in and (receipt := verify_view_receipt(guest.node, desktop.opening, fields)) is not None:
        guest.signed += receipt.seen.frames
        desktop.note(guest, receipt.claim.domain, **receipt_fields(receipt.seen, receipt.signature))
        await guest.countersign(receipt)


def _request_right(desktop: SharedDesktop, guest: Guest, right: Right) -> None:
    is_open = right in desktop.possible and right not in desktop.grants.held(guest.node)
    if is_open and not guest.watches and _may(desktop, guest, GuestChannel.VIDEO):
        desktop.note(guest, "ask", right=right)
        desktop.grants.asked.setdefault((guest.node, right), desktop.now())
        desktop.send_status()
