"""The `grants` command: list and revoke the grants that let a guest return to a desktop without a new invitation."""

import argparse

from node.commands.options import CommandParser, logged
from node.exits import DONE
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.sharing.reconnecting.agreements import GRANT, Agreements, SignedAgreement, list_grants, revoke_grant
from node.text.console import Console, format_time
from pipeline.clock import wall_ms
from pipeline.proofs.manifest import Role


def grants(args: argparse.Namespace, home: Home, console: Console) -> int:
    """List this node's reconnect grants, or revoke one."""
    home.check()
    agreements = Agreements(home.agreements)
    names = PeerNames(home.names)
    for error in GRANT.find_damage(home.path):
        console.warn(str(error))
    if args.end is not None:
        revoked, remaining = revoke_grant(agreements, args.end, wall_ms())
        console.say(f"Revoked: {_line(revoked, names)}")
        for other in remaining:
            console.warn(f"Another grant still applies: {_line(other, names)}. `lucid-node grants` lists its number.")
        console.result({"ended": revoked.agreement.name})
        return DONE
    valid = list_grants(agreements, wall_ms())
    for number, grant in enumerate(valid, 1):
        console.say(f"{number:>3}  {_line(grant, names)}")
    if not valid:
        console.say(
            "There are no grants. To offer one, the desktop's owner types `again NODE` while the guest is connected."
        )
    console.result({"agreements": [_to_json(grant) for grant in valid]})
    return DONE


def _line(one: SignedAgreement, names: PeerNames) -> str:
    of = one.agreement
    what = "view" if of.role is Role.OBSERVER else "connect to"
    who = (
        f"you may {what} the desktop of {names.title(of.host.hex())}"
        if one.key
        else f"{names.title(of.guest.hex())} may {what} yours"
    )
    return f"{who} until {format_time(of.until)}; granted in session {of.session.hex()[:12]}"


def _to_json(one: SignedAgreement) -> dict[str, object]:
    of = one.agreement
    named = {"agreement": of.name, "host": of.host, "guest": of.guest, "session": of.session, "policy": of.policy}
    return {**named, "watches": of.role is Role.OBSERVER, "until": of.until, "may_come": bool(one.key)}


def define_grants(parser: CommandParser) -> None:
    """Define `lucid-node grants`."""
    parser.describe(
        logged(grants),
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
