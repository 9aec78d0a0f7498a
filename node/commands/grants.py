"""The `grants` command and the guest's side of `connect --grant`: create, list, use and revoke reconnect grants.

A reconnect grant lets a guest return to a host's desktop without being sent a new invitation.
"""

import argparse
import os
from collections.abc import Sequence
from functools import partial
from typing import Any

import trio

from consensus.records import pack
from node.commands.options import CommandParser
from node.config import Home
from node.console import Console, format_time
from node.exits import DONE, CheckFailedError, UsageError
from node.peer_names import PeerNames
from node.sessions.recording.recovery import now
from node.sharing.calls import AGREE, AgreeArguments
from node.sharing.invitation import Invitation
from node.sharing.reconnect import ASK_ANOTHER, agree, redeem_agreement
from node.sharing.reconnect_grants import CHECK_INTERVAL_S, Agreements, GuestAgreement, SignedAgreement
from node.sharing.tunnel import DaemonCaller, open_tunnel, tunnel_target
from node.sharing.viewer import Agree
from node.wallet.passphrases import passphrase_from_others
from node.wallet.reconnect_phrase import new_phrase, pair
from pipeline.proofs.manifest import Role


def grants(args: argparse.Namespace, home: Home, console: Console) -> int:
    """List this node's reconnect grants (standing permissions to return to a shared desktop), or revoke one."""
    home.check()
    kept = _list_grants(home)
    names = PeerNames(home.names)
    if args.end is not None:
        ended = _select_grant(kept, args.end.strip() or "nobody")
        Agreements(home.agreements).end(ended)
        console.say(f"Revoked: {_line(ended, names)}")
        parties = ended.agreement.host, ended.agreement.guest
        others = [other for other in _list_grants(home) if (other.agreement.host, other.agreement.guest) == parties]
        for other in others:
            console.warn(f"Another grant still applies: {_line(other, names)}. `lucid-node grants` lists its number.")
        console.result({"ended": ended.agreement.name})
        return DONE
    for number, one in enumerate(kept, 1):
        console.say(f"{number:>3}  {_line(one, names)}")
    if not kept:
        console.say(
            "There are no grants. To offer one, the desktop's owner types `again NODE` while the guest is connected."
        )
    console.result({"agreements": [_to_json(one) for one in kept]})
    return DONE


def _list_grants(home: Home) -> list[SignedAgreement]:
    """Return the valid grants, starting with those that let this node connect to others."""
    return sorted(Agreements(home.agreements).list_valid(now()), key=lambda one: not one.key)


def _line(one: SignedAgreement, names: PeerNames) -> str:
    of = one.agreement
    what = "view" if of.role is Role.OBSERVER else "connect to"
    who = (
        f"you may {what} the desktop of {names.title(of.host.hex())}"
        if one.key
        else f"{names.title(of.guest.hex())} may {what} yours"
    )
    return f"{who} until {format_time(of.until)}; granted in session {of.session.hex()[:12]}"


def _to_json(one: SignedAgreement) -> dict[str, Any]:
    of = one.agreement
    named = {"agreement": of.name, "host": of.host, "guest": of.guest, "session": of.session, "policy": of.policy}
    return named | {"watches": of.role is Role.OBSERVER, "until": of.until, "may_come": bool(one.key)}


def _select_grant(kept: Sequence[SignedAgreement], text: str) -> SignedAgreement:
    """Select a grant by its number in the list or by a prefix of the other node's ID. Raise UsageError unless one
    matches.
    """
    wanted = text.strip().lower()
    if wanted.isdecimal() and 0 < int(wanted) <= len(kept):
        return kept[int(wanted) - 1]
    others = [(one.agreement.host if one.key else one.agreement.guest).hex() for one in kept]
    found = [one for one, other in zip(kept, others, strict=True) if other.startswith(wanted)]
    if len(found) != 1:
        many = f"{len(found)} grants match" if found else "no grant matches"
        raise UsageError(
            f"{many} {text or 'this request'}: give a number from the list that `lucid-node grants` prints"
        )
    return found[0]


async def _sign(ask: DaemonCaller, agreement: GuestAgreement) -> bytes:
    arguments = AgreeArguments(agreement=pack(agreement).hex())
    facts = await trio.to_thread.run_sync(lambda: ask(AGREE, arguments, None))
    return bytes.fromhex(facts["signature"])


def grant_acceptor(home: Home, ask: DaemonCaller, invitation: Invitation) -> Agree:
    """Return the callback with which a guest accepts a reconnect grant, the host's permission to return later."""

    async def agreed() -> str:
        key = os.urandom(32)
        phrase = new_phrase()
        both = await trio.to_thread.run_sync(pair, key, phrase)
        async with open_tunnel(ask, tunnel_target(invitation) | {"again": True}) as door:
            signed = await agree(door, invitation.host, both.public, key, partial(_sign, ask))
        Agreements(home.agreements).save(signed, now())
        until = format_time(signed.agreement.until)
        return (
            f"You may reconnect until {until} with `lucid-node connect --grant` and this phrase; write it down: "
            f"{phrase}"
        )

    return agreed


def agreement_to_use(args: argparse.Namespace, home: Home) -> SignedAgreement:
    """Return the reconnect grant that `connect --grant` selects. Raise UsageError unless exactly one matches."""
    return _select_grant([one for one in _list_grants(home) if one.key], args.again)


async def wait_until_ended(home: Home, agreement: GuestAgreement) -> str:
    """Wait until a reconnect grant is revoked on this node or expires, and return the reason to show to the guest."""
    agreements = Agreements(home.agreements)
    while agreements.is_valid(agreement.name, now()):  # noqa: ASYNC110 - another process removes the file
        await trio.sleep(CHECK_INTERVAL_S)
    if now() > agreement.until:
        return f"this grant expired on {format_time(agreement.until)}: {ASK_ANOTHER}"
    return f"you have revoked this grant: {ASK_ANOTHER}"


def redeem_grant(
    args: argparse.Namespace, home: Home, ask: DaemonCaller, kept: SignedAgreement | None = None
) -> Invitation:
    """Get a new invitation from the host, using a reconnect grant and its secret phrase. Raise CommandError on
    failure.
    """
    kept = kept or agreement_to_use(args, home)
    of = kept.agreement
    phrase = passphrase_from_others(args.passphrase_file, f"your grant from {of.host.hex()[:12]}")
    both = pair(kept.key, phrase.decode(errors="replace"))
    if both.public != of.entry:
        raise CheckFailedError(
            "this is not the phrase that you wrote down when you accepted the grant; nothing was sent"
        )

    async def come() -> Invitation:
        async with open_tunnel(ask, {"node": of.host.hex(), "session": bytes(32).hex(), "again": True}) as door:
            return await redeem_agreement(door, of, both)

    return trio.run(come)


def define_grants(parser: CommandParser) -> None:
    """Define `lucid-node grants`."""
    parser.describe(
        grants,
        "A grant lets a guest reconnect to a desktop without a new invitation. The owner offers one by typing `again "
        "NODE` in `share` while the guest is connected. Either side can revoke it.",
        examples=["lucid-node grants", "lucid-node grants --revoke 1"],
    )
    parser.add_argument(
        "--revoke",
        "--end",
        metavar="NUMBER",
        dest="end",
        help="revoke a grant: its number in the list, or a prefix of the other party's node ID",
    )
