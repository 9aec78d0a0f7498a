"""The guest's use of a reconnect grant: accepting it, redeeming it for an invitation, and noticing its end."""

import os

import trio

from consensus.records import pack
from node.exits import CheckFailedError
from node.sharing.calls import AGREE, AgreeArguments
from node.sharing.guest.request import GrantAccess
from node.sharing.invitation import Invitation
from node.sharing.reconnect import ASK_ANOTHER, agree, redeem_agreement
from node.sharing.reconnect_grants import CHECK_INTERVAL_S, Agreements, GuestAgreement
from node.sharing.tunnel import DaemonCaller, open_tunnel, tunnel_target
from node.text.console import format_time
from node.wallet.reconnect_phrase import new_phrase, pair
from pipeline.clock import wall_ms


async def accept_grant(agreements: Agreements, ask: DaemonCaller, invitation: Invitation) -> str:
    """Accept the host's offer of a reconnect grant, and return the instructions for the guest."""

    async def sign(agreement: GuestAgreement) -> bytes:
        arguments = AgreeArguments(agreement=pack(agreement).hex())
        return bytes.fromhex((await trio.to_thread.run_sync(lambda: ask(AGREE, arguments, None)))["signature"])

    key = os.urandom(32)
    phrase = new_phrase()
    keys = await trio.to_thread.run_sync(pair, key, phrase)
    async with open_tunnel(ask, tunnel_target(invitation) | {"again": True}) as stream:
        signed = await agree(stream, invitation.host, keys.public, key, sign)
    agreements.save(signed, wall_ms())
    until = format_time(signed.agreement.until)
    return f"You may reconnect until {until} with `lucid-node connect --grant` and this phrase; write it down: {phrase}"


async def redeem_grant(access: GrantAccess, ask: DaemonCaller) -> Invitation:
    """Get a new invitation from the host. Raises CommandError."""
    agreement = access.grant.agreement
    keys = await trio.to_thread.run_sync(pair, access.grant.key, access.phrase)
    if keys.public != agreement.entry:
        raise CheckFailedError(
            "this is not the phrase that you wrote down when you accepted the grant; nothing was sent"
        )
    async with open_tunnel(ask, {"node": agreement.host.hex(), "session": bytes(32).hex(), "again": True}) as stream:
        return await redeem_agreement(stream, agreement, keys)


async def wait_until_ended(agreements: Agreements, agreement: GuestAgreement) -> str:
    """Wait until a reconnect grant is revoked on this node or expires, and return the reason to show to the guest."""
    while agreements.is_valid(agreement.name, wall_ms()):  # noqa: ASYNC110 - another process removes the file
        await trio.sleep(CHECK_INTERVAL_S)
    if wall_ms() > agreement.until:
        return f"this grant expired on {format_time(agreement.until)}: {ASK_ANOTHER}"
    return f"you have revoked this grant: {ASK_ANOTHER}"
