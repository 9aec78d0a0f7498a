"""The daemon, and what is asked of it."""

import argparse
from functools import partial
from typing import Final

from node.value_parsers import duration, port, since, whole
from node.words import Add

ROLES = ("observer", "auditor", "operator")
SCOPES = ("read:sessions", "read:proofs", "watch", "operate", "pay")


days: Final = partial(whole, low=1, high=366, what="a number of days")


def running(add: Add) -> None:
    """`run`, `devnet`, `sandbox`, `status`, `explain`, `earnings`, `leave`, `report`, `metrics`, `restore`."""
    made = add("run", "take part in the network that this home has joined, until it is stopped", "run:run")
    made.add_argument("--log-level", choices=("debug", "info", "warning", "error"), default="info", help="(info)")
    made.add_argument("--log-json", action="store_true", help="log as JSON, a line each")
    made = add("devnet", "a network of real daemons on this machine, until Ctrl-C", "devnet:run")
    made.add_argument("--nodes", type=int, default=5, metavar="N", help="how many, 2 to 50 (5)")
    made.add_argument("--transport", choices=("tor", "loopback"), default="tor", help="a private Tor network (tor)")
    made.add_argument(
        "--dir", metavar="DIR", help="keep the homes here, or take up those that are (a folder that is removed)"
    )
    made.add_argument("--once", action="store_true", help="stop as soon as all are connected")
    made.add_argument(
        "--drill", action="store_true", help="record on one node, lose its disk, play from the others, and stop"
    )
    made = add("sandbox", "a TRON of this machine alone, to try payouts with, until Ctrl-C", "sandbox:run")
    made.add_argument("--port", type=port, default=9090, metavar="N", help="where clients ask it (9090)")
    made.add_argument("--block", type=duration, default=3.0, metavar="TIME", help="a block every so often (3s)")
    made.add_argument(
        "--dir", metavar="DIR", help="keep its blocks here, or go on with those (a folder that is removed)"
    )
    add("status", "how the node does, on one screen, and how safe its newest sessions are", "status:status")
    made = add("explain", "why a node's credits and its weight in the draw are what they are", "explain:explain")
    made.add_argument("node", metavar="NODE", nargs="?", help="the id of another node, 64 hex digits (this one)")
    made = add(
        "earnings",
        "LUCID that this node's accounts earned, and USDT that they were paid, by month",
        "earnings:earnings",
    )
    made.add_argument("--since", type=since, metavar="DATE", help="earned then or later: 2026-12-31, 2026-12, 90 days")
    made.add_argument(
        "--csv", metavar="FILE", help="write every reward and payout to a new file for spreadsheets, a line each"
    )
    does = "go for good: others get what this node holds for them, and it is told when it may be switched off"
    made = add("leave", does, "leave:leave")
    made.add_argument(
        "--no-wait", action="store_true", help="begin, or look how far it is; exit 1 until it may be switched off"
    )
    made.add_argument("--stay", action="store_true", help="take it back: stay, and offer room again")
    made = add("report", "what the node did in the last week, in words, and what it wants of you", "report:report")
    made.add_argument("--days", type=days, default=7, metavar="N", help="of so many days, 1 to 366 (7)")
    add("metrics", "the running node's figures in Prometheus' text format", "metrics:metrics")
    made = add(
        "restore", "fetch your sessions from the network; exits with 0 only if nothing is missing", "restore:restore"
    )
    made.add_argument(
        "session", metavar="SESSION", nargs="?", help="fetch the missing and damaged chunks of this session"
    )
    made.add_argument("--all", action="store_true", help="fetch those of all sessions (default: only their records)")


def alerts(add: Add) -> argparse.ArgumentParser:
    """`alerts`."""
    return add("alerts", "what is wrong with the node now, and what its owner was told lately", "alerts:alerts")


def alerting(add: Add) -> None:
    """`alerts …`."""
    add("test", "send a test to the file and the webhook of [alerts], and tell what came back", "alerts:test")
    add("rules", "the same alerts as rules for Prometheus", "alerts:rules")


def service(add: Add) -> None:
    """`service …`."""
    made = add("install", "write a hardened systemd unit for this home and start it", "service:install")
    made.add_argument("--print", action="store_true", help="print the unit and change nothing")
    made.add_argument("--user", metavar="NAME", help="whom it runs as (the owner of the home)")
    add("status", "how the service does; exit 1 unless it runs", "service:status")
    add("uninstall", "stop the service and remove its unit; the home stays", "service:uninstall")


def updates(add: Add) -> None:
    """`update …`."""
    add("status", "which version runs, which is the newest, and when it is this node's turn", "update:status")
    add("check", "look for releases now, and take none", "update:check")
    add("now", "take the newest release without waiting for this node's turn", "update:now")
    made = add("pin", "stay at a version, whatever is newer; an older one is gone back to", "update:pin")
    made.add_argument("version", metavar="VERSION", nargs="?", help="(the one that runs)")
    add("unpin", "take new releases again", "update:unpin")
    made = add("follow", "install the newest release, and keep the node up to date from there; root's", "update:follow")
    made.add_argument("source", metavar="SOURCE", help="http://ADDRESS.onion, or the folder that has the releases")
    made.add_argument(
        "--root", metavar="FILE", required=True, help="root.json of the publishers: whose signatures count"
    )
    made.add_argument("--into", metavar="DIR", help="where the versions are installed (/opt/lucid)")
    _well(made)
    _well(add("run", "what lucid-update.service does: take a release whose turn has come, or go back", "update:run"))


def _well(made: argparse.ArgumentParser) -> None:
    made.add_argument(
        "--well",
        type=duration,
        default=60.0,
        metavar="TIME",
        help="so long a version has to do well before it stays (60s)",
    )


def page(add: Add) -> None:
    """`web link`."""
    made = add("link", "show a link that signs one browser in, once, within 15 minutes", "web:link")
    made.add_argument("--role", choices=ROLES, default="operator", help="(operator)")


def page_accounts(add: Add) -> None:
    """`web account …`."""
    made = add("add", "let somebody in by a passphrase and codes from an app", "web:add_account")
    made.add_argument("name", metavar="NAME", help="letters a to z, digits, dots, dashes")
    made.add_argument("--role", choices=ROLES, default="observer", help="(observer)")
    made.add_argument("--account-passphrase-file", metavar="FILE", help="the passphrase; else you are asked for it")
    made = add("remove", "remove an account, and sign it out", "web:remove_account")
    made.add_argument("name", metavar="NAME", help="as `web account list` shows it")
    add("list", "who can sign in, and as what", "web:list_accounts")


def page_tokens(add: Add) -> None:
    """`web token …`."""
    made = add("add", "make a token for a program; it is shown once", "web:add_token")
    made.add_argument("name", metavar="NAME", help="what the program is called")
    made.add_argument(
        "--scope", choices=SCOPES, action="append", required=True, help="what it may; several times for more"
    )
    made = add("revoke", "have a token open nothing any more", "web:revoke_token")
    made.add_argument("name", metavar="NAME", help="as `web token list` shows it")
    add("list", "which programs have a token, and for what", "web:list_tokens")
