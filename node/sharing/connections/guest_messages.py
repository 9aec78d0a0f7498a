"""Handles the messages that an admitted guest sends to a shared desktop."""

import json
from typing import Any

from node.exits import UsageError
from node.sharing.clipboards.clipboard import TEXT_BYTES_MAX
from node.sharing.connections.chat import chat_text
from node.sharing.connections.guests import Guest, display_name
from node.sharing.files.file_transfer import parse_fields
from node.sharing.host.desktop import SharedDesktop
from node.sharing.protocol import (
    BadMessageError,
    SharingMessage,
    SharingMessageKind,
)
from node.sharing.view_receipts import receipt_fields, verify_view_receipt
from pipeline.proofs.rights import Right, known_rights


async def handle_message(desktop: SharedDesktop, guest: Guest, message: SharingMessage) -> None:
    """Handle a guest's message, as far as the guest's rights allow."""
    if message.kind in {SharingMessageKind.INPUT, SharingMessageKind.PASTE}:
        await desktop.wait_out_gap()
        if guest in desktop.guests:
            guest.inputs += 1
            desktop.received[guest.node] = {"since": guest.since, "count": guest.inputs}
    match message.kind:
        case SharingMessageKind.RDP if guest in desktop.guests:
            await guest.handle_rdp_data(message.content)
        case SharingMessageKind.SHOWN:
            guest.acknowledge(int.from_bytes(message.content, "big"))
            desktop.broadcast.ask_for_keyframe([guest])
        case SharingMessageKind.HELLO if (name := display_name(message.content.decode(errors="replace"))) != guest.name:
            _note(desktop, guest, "name", name=name)
            guest.name = name
            desktop.send_status()
        case SharingMessageKind.INPUT if not guest.watches and guest in desktop.guests:
            done = json.loads(message.content)
            if isinstance(done, list):
                await desktop.inject(guest, done)
                if ["k", "v", "c"] in done or ["k", "v", "cs"] in done:
                    await desktop.clipboard.wait_until_pasted()
        case SharingMessageKind.PASTE if message.content:  # an empty one would only erase the owner's clipboard
            await _paste(desktop, guest, message.content)
        case SharingMessageKind.RECEIPT:
            await _keep_receipt(desktop, guest, json.loads(message.content))
        case SharingMessageKind.ASK:
            for right in known_rights([message.content.decode()]):
                _request_right(desktop, guest, right)
        case _ if guest in desktop.guests:
            _handle_optional(desktop, guest, message)
        case _:
            pass


async def _paste(desktop: SharedDesktop, guest: Guest, content: bytes) -> None:
    if Right.PASTE not in desktop.allowed:
        _request_right(desktop, guest, Right.PASTE)
    elif desktop.grants.may(Right.PASTE) and not guest.watches and guest in desktop.guests:
        text = content.decode()
        if len(content) <= TEXT_BYTES_MAX:
            _note(desktop, guest, "paste", characters=len(text))
            await desktop.clipboard.put(text)
            desktop.note_use(Right.PASTE)


def _handle_optional(desktop: SharedDesktop, guest: Guest, message: SharingMessage) -> None:
    """Handle a message of one of the features that WELCOME offers."""
    match message.kind:
        case SharingMessageKind.OPTIONS if isinstance(wanted := json.loads(message.content), list):
            if "delivery" in wanted:
                guest.request_statements()
            if "chat" in wanted:
                desktop.chat.subscribe(guest)
        case SharingMessageKind.CHAT:
            try:
                text = chat_text(message.content.decode())
            except UsageError as error:
                raise BadMessageError(str(error)) from error
            _note(desktop, guest, "chat", text=text)
            desktop.chat.post(guest, text)
        case SharingMessageKind.RESIZE if desktop.resize and not desktop.grants.is_paused:
            size = parse_fields(message, width=int, height=int)
            if guest is next((other for other in desktop.guests if not other.watches), None):
                desktop.resize(size["width"], size["height"])
        case _:
            pass


async def _keep_receipt(desktop: SharedDesktop, guest: Guest, fields: Any) -> None:
    if (receipt := verify_view_receipt(guest.node, desktop.opening, fields)) is not None:
        guest.signed += receipt.seen.frames
        _note(desktop, guest, receipt.claim.domain, **receipt_fields(receipt.seen, receipt.signature))
        await guest.countersign(receipt)


def _request_right(desktop: SharedDesktop, guest: Guest, right: Right) -> None:
    if right in desktop.possible and right not in desktop.allowed and not guest.watches and guest in desktop.guests:
        _note(desktop, guest, "ask", right=right)
        desktop.grants.asked.setdefault((guest.node, right), desktop.now())
        desktop.send_status()


def _note(desktop: SharedDesktop, guest: Guest, kind: str, **fields: object) -> None:
    """Write a guest's action to the audit trail. Raises BadMessageError if the guest exceeds the rate limit."""
    if not guest.may_be_noted():
        raise BadMessageError("this guest's actions exceed the rate limit of the audit trail")
    desktop.audit(kind, node=guest.node.hex(), **fields)
