"""The `pool` commands: combine the work of several nodes, which then publish blocks and earn as one."""

import argparse
from collections.abc import Iterator
from typing import Final

from consensus.members.admission import POOL_KEYS_MAX
from node.chain.pool_calls import (
    CREATE_POOL,
    JOIN_POOL,
    LEAVE_POOL,
    POOLS,
    CreatePoolArguments,
    JoinedPool,
    JoinPoolArguments,
    PoolOverview,
)
from node.commands.confirming import add_yes
from node.commands.member_ids import PREFIX_DIGITS, find_member, id_prefix
from node.commands.options import CommandParser, logged, not_logged
from node.control.client import ask
from node.exits import DONE, NO
from node.home.data_directory import Home
from node.home.peer_names import ID_DIGITS, PeerNames
from node.network_spec.calls import MEMBERS
from node.text import value_parsers
from node.text.console import Console, format_time

_CONSEQUENCES: Final = (
    "All rewards of a pool go to its account, and Lucid does not divide them among the members. "
    "Members still store replicas for each other, but those replicas earn nothing."
)


def create(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Create a pool, join it, and print the code for the other members."""
    home.check()
    known = ask(home.path, MEMBERS)
    wanted = CreatePoolArguments(
        signers=[find_member(known, prefix)["node"] for prefix in args.signers],
        members=[find_member(known, prefix)["node"] for prefix in args.member],
    )
    if args.threshold is not None:
        wanted["threshold"] = args.threshold
    if args.account is not None:
        wanted["account"] = args.account
    pool = ask(home.path, CREATE_POOL, wanted)
    for line in (*_format_terms(pool, PeerNames(home.names)), _CONSEQUENCES, "", *_format_code(pool)):
        console.say(line)
    console.result(pool)
    return DONE


def join(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Show a pool's terms and accept them after confirmation."""
    home.check()
    for line in (
        *_format_terms(ask(home.path, JOIN_POOL, JoinPoolArguments(code=args.code, look=True)), PeerNames(home.names)),
        _CONSEQUENCES,
    ):
        console.say(line)
    if not console.confirm("Work for this pool?", "the pool was not joined", yes=args.yes):
        return NO
    pool = ask(home.path, JOIN_POOL, JoinPoolArguments(code=args.code))
    for line in _format_own_state(ask(home.path, POOLS)):
        console.say(line)
    console.result(pool)
    return DONE


def leave(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Leave the pool."""
    home.check()
    pools = ask(home.path, LEAVE_POOL)
    for line in _format_own_state(pools):
        console.say(line)
    console.result(pools)
    return DONE


def show(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print the terms and the state of this node's pool."""
    home.check()
    pools = ask(home.path, POOLS)
    pool = pools["joined"]
    lines = [*_format_own_state(pools)]
    if pool is not None:
        names = PeerNames(home.names)
        lines = [*_format_terms(pool, names), *_format_pool_state(pools, pool, names), *lines, "", *_format_code(pool)]
    for line in lines:
        console.say(line)
    console.result(pools)
    return DONE


def list_all(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print the pools that are registered for the current era."""
    home.check()
    pools = ask(home.path, POOLS)["pools"]
    console.say("pool       signers  members  blocks  missed  account" if pools else "No pool is registered.")
    for pool in pools:
        signers = f"{pool['threshold']} of {len(pool['signers'])}"
        console.say(
            f"{pool['pool'][:8]}{signers:>10}{len(pool['members']):>9}{pool['blocks']:>8}{pool['missed']:>8}"
            f"  0x{pool['account']}{'  expelled' if pool['expelled'] else ''}"
        )
    console.result({"pools": pools})
    return DONE


def _format_terms(pool: JoinedPool, names: PeerNames) -> Iterator[str]:
    yield f"pool       {pool['pool']}"
    yield f"account    0x{pool['account']}"
    yield f"threshold  {pool['threshold']} of {len(pool['signers'])} signers must sign each block"
    for node in pool["members"]:
        yield f"{'signer' if node in pool['signers'] else 'member':<11}{names.title(node, 64)}"


def _format_code(pool: JoinedPool) -> Iterator[str]:
    yield "Each of the other members must run this command once:"
    yield f"  lucid-node pool join {pool['code']}"


def _format_pool_state(pools: PoolOverview, pool: JoinedPool, names: PeerNames) -> Iterator[str]:
    if pool["expelled"]:
        yield "The pool was expelled for signing two blocks for one slot. Leave it with `lucid-node pool leave`."
        return
    start = format_time(pools["next_era"])
    is_active = any(one["pool"] == pool["pool"] for one in pools["pools"])
    enough = f"{pool['threshold']} of its signers"
    if is_active and pool["registered_next"]:
        yield f"The pool is active, and is renewed for the era that starts at {start}."
    elif is_active:
        yield f"The pool is active until {start}. It renews itself while {enough} are online."
    elif pool["registered_next"]:
        yield f"The pool becomes active at {start}."
    else:
        yield f"The pool is not active. Once {enough} have joined and are online, it starts at {start} or an era later."
    if pools["node"] in pool["signers"]:
        ready = ", ".join(names.title(node, ID_DIGITS) for node in pool["on_standby"]) or "none"
        yield f"Signers that can sign now: {ready} ({pool['threshold']} needed)."


def _format_own_state(pools: PoolOverview) -> Iterator[str]:
    """Describe for whom this node's work counts in this era, and when a change takes effect."""
    joined = pools["joined"] and pools["joined"]["pool"]
    current = pools["works_for"]
    following = pools["names_next"] if pools["has_registered"] else joined
    if not (joined or current or following):
        yield "This node is not in a pool: it earns its own rewards."
        return
    start = format_time(pools["next_era"])
    if current == following == joined:
        yield f"This node works for {_name(current)}."
    elif current == following:
        yield f"This node works for {_name(current)}, and has registered to do so in the era that starts at {start}."
    else:
        yield f"This node works for {_name(current)} until {start}, and then for {_name(following)}."
    if following != joined:
        yield f"After that era, it works for {_name(joined)}."
    if joined and joined != current:
        yield "It works for itself whenever the pool is not active."


def _name(pool: str | None) -> str:
    return "itself" if pool is None else f"the pool {pool[:8]}"


def _threshold(text: str) -> int:
    return value_parsers.integer(text, 1, POOL_KEYS_MAX, "a number of signers")


def define_pool(parser: CommandParser) -> None:
    """Define `lucid-node pool`."""
    parser.describe(None, _CONSEQUENCES, "These commands need a running node.")
    parser.add_command("create", "create a pool and print the code that its members need", _define_create)
    parser.add_command("join", "accept a pool's terms and work for it", _define_join)
    parser.add_command("leave", "stop working for the pool", _define_leave)
    parser.add_command("show", "show this node's pool and its state", _define_show)
    parser.add_command("list", "list the registered pools", _define_list)


def _define_create(parser: CommandParser) -> None:
    parser.describe(
        logged(create),
        "This node is always a signer, and `lucid-node network members` must list the other nodes. "
        "The signers and the threshold identify the pool. To change its members or its "
        "account, create it again with the same signers, and have all members join with the new code.",
        examples=["lucid-node pool create 3f9a61c2e07b 8d04b7e1a95c"],
    )
    parser.add_argument(
        "signers",
        metavar="ID",
        nargs="*",
        type=id_prefix,
        help=f"the ID of another signer, or at least its first {PREFIX_DIGITS} digits",
    )
    parser.add_argument(
        "--member",
        metavar="ID",
        action="append",
        default=[],
        type=id_prefix,
        help="the ID of a member that does not sign; can be repeated",
    )
    parser.add_argument(
        "--threshold",
        metavar="N",
        type=_threshold,
        help="how many signers must sign each block; more than half (default: the smallest majority)",
    )
    parser.add_argument(
        "--account",
        metavar="ADDRESS",
        type=value_parsers.account,
        help="the account that receives the rewards (default: this node's)",
    )


def _define_join(parser: CommandParser) -> None:
    parser.describe(logged(join), _CONSEQUENCES, examples=["lucid-node pool join lucid-pool:u5qxmalemvzgc…"])
    parser.add_argument("code", metavar="CODE", help="the code that `pool create` or `pool show` printed")
    add_yes(parser)


def _define_leave(parser: CommandParser) -> None:
    parser.describe(
        logged(leave),
        "The node works and signs for the pool until the last era for which it has registered ends.",
        examples=["lucid-node pool leave"],
    )


def _define_show(parser: CommandParser) -> None:
    parser.describe(not_logged(show), examples=["lucid-node pool show"])


def _define_list(parser: CommandParser) -> None:
    parser.describe(not_logged(list_all), examples=["lucid-node pool list"])
