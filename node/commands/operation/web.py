"""The `web` commands: sign-in links and accounts for the web UI, and tokens for the HTTP API."""

import argparse
import sys
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from node.commands.options import CommandParser, logged, not_logged
from node.control.client import ask
from node.exits import DONE, CommandError, UsageError
from node.health.calls import STATUS
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.sessions.workstations import THIS, resolve_workstations
from node.text.console import Console, format_time
from node.wallet.passphrases import new_passphrase
from node.wallet.sign_in_factors import otpauth
from node.wallet.web_credentials import StoredCredential
from node.web.accounts import LINK_S, Accounts, Recorders, Scope

ROLES: Final = ("observer", "auditor", "reviewer", "operator")
SCOPES: Final = ("read:sessions", "read:proofs", "watch", "operate", "pay", "read:log")

NOWHERE: Final = 'the web UI is disabled: set listen = "127.0.0.1:8080" under [web] in {}, and restart the node'


def link(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print a link that signs in one browser."""
    home.check()
    config = home.config()
    if not config.web_listen:
        raise UsageError(NOWHERE.format(home.settings))
    served = None
    with suppress(CommandError):  # a link created before the node starts is valid too
        served = ask(home.path, STATUS).get("web")
    address = None if served is None else served["address"]
    invite(home, address or _address(config.web_listen), console, args.role)
    return DONE


def _address(listen: str) -> str:
    """Format the setting web.listen as the address that `status` shows."""
    return listen if listen.startswith("unix:") else f"http://{listen}/"


def invite(home: Home, address: str, console: Console, role: str = "operator") -> None:
    """Print a link that signs in one browser, for the local address and for the onion service if there is one."""
    from node.web.process import web_urls

    secret = Accounts(home.web).create_link(role)
    urls = [f"{url}link/{secret}" for url in web_urls(home, address)]
    console.say(f"Open this link within {LINK_S // 60} minutes to sign in one browser as {role}:")
    for url in urls:
        console.say(f"  {url}")
    if len(urls) > 1:  # a phone can reach the onion address, but not this machine's loopback address
        _draw(console, urls[-1])
    console.result({"role": role, "urls": urls})


def add_account(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Add an account with a passphrase and a TOTP secret."""
    known = _accounts(home)
    if args.account_passphrase_file is None and not sys.stdin.isatty():
        raise UsageError(
            "an account needs a passphrase: put one in a file and pass that with --account-passphrase-file"
        )
    recorders = _limit(args, home)
    phrase = new_passphrase(args.account_passphrase_file, f"the account {args.name}", for_others=True)
    secret = known.add(args.name, args.role, phrase, recorders=recorders)
    url = otpauth(args.name, secret)
    console.say(f"{args.name} can sign in as {args.role} with the passphrase and a TOTP code.")
    _print_limit(home, recorders, console)
    console.say("Add this to an authenticator app now; it is not shown again:")
    console.say(f"  {url}")
    _draw(console, url)
    console.result({"name": args.name, "role": args.role, "otpauth": url, **_limit_json(recorders)})
    return DONE


def limit_account(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Choose the workstations whose sessions an account may see."""
    known = _accounts(home)
    had_operator = bool(known.operators())
    known.limit(args.name, recorders := _limit(args, home))
    if had_operator and not known.operators():
        console.warn("warning: that was the last operator account: sign in with `lucid-node web link` to add another")
    console.say(f"The account {args.name} is {'not ' if recorders is None else ''}limited to some workstations.")
    _print_limit(home, recorders, console)
    console.result({"name": args.name, **_limit_json(recorders)})
    return DONE


def _limit(args: argparse.Namespace, home: Home) -> Recorders:
    return None if args.recorder is None else resolve_workstations(home, args.recorder)


def _limit_json(recorders: Recorders) -> dict[str, list[str]]:
    return {} if recorders is None else {"recorders": sorted(recorders)}


def _print_limit(home: Home, recorders: Recorders, console: Console) -> None:
    if recorders is not None:
        console.say(f"It sees only the sessions of {_name_workstations(home, recorders)}.")


def _name_workstations(home: Home, recorders: Iterable[str]) -> str:
    return ", ".join(sorted(map(PeerNames(home.names).title, recorders)))


def _limit_column(home: Home, credential: StoredCredential) -> str:
    return f"  only {_name_workstations(home, credential['recorders'])}" if "recorders" in credential else ""


def remove_account(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Remove an account and end its sign-ins."""
    known = _accounts(home)
    had_operator = bool(known.operators())
    known.remove(args.name)
    if had_operator and not known.operators():
        console.warn("warning: that was the last operator account: sign in with `lucid-node web link` to add another")
    console.say(f"Removed the account {args.name} and signed it out.")
    console.result({"name": args.name})
    return DONE


def new_recovery_codes(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Replace an account's recovery codes and print them once."""
    codes = _accounts(home).new_recovery_codes(args.name)
    console.say(f"Each code signs {args.name} in once, in place of a TOTP code. They are not shown again:")
    for code in codes:
        console.say(f"  {code}")
    console.result({"name": args.name, "codes": codes})
    return DONE


def list_accounts(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """List the accounts and their roles."""
    accounts = _accounts(home).all()
    for one in accounts:
        console.say(f"{one['name']:<32}  {one['role']}{_limit_column(home, one)}")
    if not accounts:
        console.say("There are no accounts: `lucid-node web account add NAME` creates one.")
    for error in _accounts(home).damage("accounts"):
        console.warn(str(error))
    console.result({"accounts": accounts})
    return DONE


def add_token(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Create an API token and print it once."""
    known, recorders = _accounts(home), _limit(args, home)
    token = known.issue_token(args.name, frozenset(map(Scope, args.scope)), recorders)
    console.say(f"Token {args.name} with the scopes {', '.join(args.scope)}; it is not shown again:")
    console.say(f"  {token}")
    _print_limit(home, recorders, console)
    console.result({"name": args.name, "scopes": args.scope, "token": token, **_limit_json(recorders)})
    return DONE


def revoke_token(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Revoke an API token."""
    _accounts(home).revoke(args.name)
    console.say(f"Revoked the token {args.name}.")
    console.result({"name": args.name})
    return DONE


def list_tokens(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """List the API tokens and their scopes."""
    tokens = _accounts(home).tokens()
    for one in tokens:
        since, scopes = format_time(1_000 * one["made"]), ", ".join(one["scopes"])
        console.say(f"{one['name']:<32}  since {since}  {scopes}{_limit_column(home, one)}")
    if not tokens:
        console.say("There are no API tokens: `lucid-node web token add NAME --scope read:sessions` creates one.")
    for error in _accounts(home).damage("tokens"):
        console.warn(str(error))
    console.result({"tokens": tokens})
    return DONE


def _accounts(home: Home) -> Accounts:
    home.check()
    return Accounts(home.web)


def _draw(console: Console, text: str) -> None:
    from node.commands.qr import render_qr

    console.draw(lambda columns: render_qr(text, columns))


def define_web(parser: CommandParser) -> None:
    """Define `lucid-node web`."""
    parser.add_command("link", "print a one-time sign-in link for the web UI", _define_link)
    parser.add_command("account", "manage web UI accounts", _define_account)
    parser.add_command("token", "manage API tokens", _define_token)


def _define_link(parser: CommandParser) -> None:
    parser.describe(
        logged(link), "The link signs in one browser and is valid for 15 minutes.", examples=["lucid-node web link"]
    )
    parser.add_argument(
        "--role", choices=ROLES, default="operator", help="the role to sign in with (default: operator)"
    )


def _define_account(parser: CommandParser) -> None:
    parser.add_command(
        "add", "add an account with a passphrase and TOTP two-factor authentication", _define_account_add
    )
    parser.add_command("limit", "choose the workstations whose sessions an account sees", _define_account_limit)
    parser.add_command("remove", "remove an account and sign it out", _define_account_remove)
    parser.add_command("recovery-codes", "create one-time codes for a lost TOTP device", _define_account_recovery)
    parser.add_command("list", "list the accounts and their roles", _define_account_list)


def _define_account_add(parser: CommandParser) -> None:
    parser.describe(logged(add_account), examples=["lucid-node web account add ann --role auditor"])
    parser.add_argument("name", metavar="NAME", help="the account name: letters a to z, digits, dots and hyphens")
    parser.add_argument("--role", choices=ROLES, default="observer", help="the account's role (default: observer)")
    parser.add_argument(
        "--account-passphrase-file",
        metavar="FILE",
        help="read the account's passphrase from this file (default: prompt)",
    )
    _add_recorder(parser)
    parser.keep_abbreviations("--role")


def _add_recorder(options: argparse._ActionsContainer) -> None:
    options.add_argument(
        "--recorder",
        "--workstation",
        metavar="NAME",
        action="append",
        help=f"allow only the sessions of the workstation with this name or ID prefix, or of `{THIS}` node, and "
        "nothing else of the node; can be repeated",
    )


def _define_account_limit(parser: CommandParser) -> None:
    parser.describe(
        logged(limit_account),
        "The new limit replaces the old one, also in browsers that are signed in. It refers to the workstations' keys, "
        "so repeat this command after you have set up a workstation anew.",
        examples=["lucid-node web account limit rita --recorder ann", "lucid-node web account limit rita --all"],
    )
    parser.add_argument("name", metavar="NAME", help="the account name, as `web account list` shows it")
    choice = parser.add_mutually_exclusive_group(required=True)
    _add_recorder(choice)
    choice.add_argument("--all", action="store_true", help="remove the limit")


def _define_account_remove(parser: CommandParser) -> None:
    parser.describe(logged(remove_account), examples=["lucid-node web account remove ann"])
    parser.add_argument("name", metavar="NAME", help="the account name, as `web account list` shows it")


def _define_account_recovery(parser: CommandParser) -> None:
    parser.describe(
        logged(new_recovery_codes),
        "The account's earlier recovery codes stop working. Signing in still requires the passphrase.",
        examples=["lucid-node web account recovery-codes ann"],
    )
    parser.add_argument("name", metavar="NAME", help="the account name, as `web account list` shows it")


def _define_account_list(parser: CommandParser) -> None:
    parser.describe(not_logged(list_accounts), examples=["lucid-node web account list"])


def _define_token(parser: CommandParser) -> None:
    parser.add_command("add", "create an API token", _define_token_add)
    parser.add_command("revoke", "revoke an API token", _define_token_revoke)
    parser.add_command("list", "list the API tokens and their scopes", _define_token_list)


def _define_token_add(parser: CommandParser) -> None:
    parser.describe(
        logged(add_token),
        "The token is shown only once.",
        examples=["lucid-node web token add dashboard --scope read:sessions"],
    )
    parser.add_argument("name", metavar="NAME", help="a name for the token, such as the program that uses it")
    parser.add_argument(
        "--scope",
        choices=SCOPES,
        action="append",
        required=True,
        help="a permission to give the token; can be repeated",
    )
    _add_recorder(parser)


def _define_token_revoke(parser: CommandParser) -> None:
    parser.describe(logged(revoke_token), examples=["lucid-node web token revoke dashboard"])
    parser.add_argument("name", metavar="NAME", help="the token's name, as `web token list` shows it")


def _define_token_list(parser: CommandParser) -> None:
    parser.describe(not_logged(list_tokens), examples=["lucid-node web token list"])
