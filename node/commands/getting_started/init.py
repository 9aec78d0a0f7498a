"""The `init` command: create a data directory."""

import argparse
from typing import TYPE_CHECKING, Final

from node.commands.operation.joining import advise_admission, open_source
from node.commands.operation.network import choose_quota, warn_of_offer
from node.commands.options import CommandParser, logged
from node.commands.storage.keys import print_keys
from node.commands.traffic_text import show_expected_traffic
from node.exits import DONE
from node.home.data_directory import Home
from node.joining.initialising import InitRequest, init_node, quota_settings
from node.network_spec.credit_limit import CREDIT_LIMIT
from node.network_spec.membership import network_in
from node.network_spec.storage_terms import explain_storage, storage_fields
from node.text import value_parsers
from node.text.console import Console
from node.wallet.new_home import complete_home, create_home
from node.wallet.passphrases import new_passphrase, unlock
from node.wallet.vault import Secrets

if TYPE_CHECKING:
    from node.joining.pairing import OpenedOffer

_QUOTA_USE: Final = "your own chunks, and the same amount for "
BACK_UP_KEYS: Final = (
    "Back up the keys now: `lucid-node keys export --out FILE`. Without them no recording can be played."
)


def init(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Create a data directory with new keys, and join a network if one is given. Never overwrite an existing one."""
    if home.is_half_created():
        return _complete(args, home, console)
    home.check_free()
    pair = _open_pairing_offer(args)
    named = open_source(args.network, home, console) if args.network else None
    network = named or (pair.network if pair else None)
    quota = args.quota_gb
    if network is not None:
        home.check_sockets()
        for line in explain_storage(network.terms):
            console.say(line)
        quota = choose_quota(quota, home, console, _QUOTA_USE)
    phrase = None if args.insecure_plaintext_keys else new_passphrase(args.passphrase_file, "the key vault")
    secrets = init_node(home, InitRequest(phrase, network, quota, pair))
    if phrase is None:
        console.warn("the keys are stored unencrypted: use this for tests only")
    console.say(f"Created {home.path}.")
    if network is not None:
        console.say(f"  network   {network.terms.genesis.name} {network.terms.network.hex()}")
    if quota is not None:
        console.say(f"  disk      {quota} GB for your own chunks, {quota} GB for other nodes' chunks (config.toml)")
    if network is not None:
        warn_of_offer(home, console)
    more: dict[str, object] = {"network": network.terms.network if network else None, "quota_gb": quota}
    more |= show_expected_traffic(network.terms, home, console) | storage_fields(network.terms) if network else {}
    if pair is not None:
        _finish_pairing(pair, console, has_network=network is not None)
        more["paired_with"] = pair.offer.origin
    print_keys(home, secrets, console, more)
    console.say(BACK_UP_KEYS)
    if named is not None:
        advise_admission(named.terms, home, console)
    return DONE


def _complete(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Finish a directory that has its keys, and so also its network and its pairing."""
    secrets, quota = unlock(home, args.passphrase_file), args.quota_gb
    if home.network.exists():
        quota = choose_quota(quota, home, console, _QUOTA_USE)
    complete_home(home, secrets, quota_settings(quota))
    console.say(f"Completed {home.path}, whose creation was interrupted. Its keys and its network are unchanged.")
    network = network_in(home.network) if home.network.exists() else None
    print_keys(home, secrets, console, {"network": network, "quota_gb": quota})
    console.say(BACK_UP_KEYS)
    return DONE


def open_or_create(home: Home, passphrase_file: str | None, console: Console) -> tuple[Secrets, bool]:
    """Unlock the keys, first creating the data directory if there is none. Also return whether it is new.

    A directory that has lost its vault is an error, because new keys would hide the loss.
    """
    if home.vault.exists() or home.version.exists():
        home.check()
        return unlock(home, passphrase_file), False
    home.check_free()
    home.config()  # report a mistake in prepared settings before anything is asked or created
    console.say(f"Creating {home.path} for your keys and recordings. Choose a passphrase that protects them.")
    return create_home(home, new_passphrase(passphrase_file, "the key vault")), True


def _open_pairing_offer(args: argparse.Namespace) -> "OpenedOffer | None":
    """Open the offer that --pair names, if any. The pairing code is imported only when it is needed."""
    if not args.pair:
        return None
    from node.commands.storage.pair import open_offer

    return open_offer(args)


def _finish_pairing(pair: "OpenedOffer", console: Console, *, has_network: bool) -> None:
    from node.commands.storage.pair import NEEDS_NETWORK, discard_offer

    shared = "; labels, notes and holds appear on both devices while both nodes run" if has_network else ""
    console.say(f"  owner     the same as on {pair.offer.name}{shared}")
    if not has_network:
        console.warn(NEEDS_NETWORK)
    discard_offer(pair, console)


def define_init(parser: CommandParser) -> None:
    """Define `lucid-node init`."""
    parser.describe(
        logged(init),
        "The keys are stored in a vault that is encrypted with a passphrase. "
        "An existing data directory is never overwritten.",
        examples=[
            "lucid-node init",
            "lucid-node init --network club.network --quota-gb 20",
            "lucid-node init --pair offer.txt",
        ],
    )
    parser.add_argument(
        "--insecure-plaintext-keys", action="store_true", help="store the keys without a passphrase (for tests only)"
    )
    parser.add_argument("--network", metavar="LINK|FILE", help="join the network of this invitation or network file")
    parser.add_argument(
        "--pair",
        metavar="FILE|TEXT",
        help="set this device up from a pairing offer: its file, or the text of its QR code",
    )
    parser.add_argument(
        "--code-file", metavar="FILE", help="read the pairing code from the first line of this file (default: prompt)"
    )
    parser.add_argument(
        "--name", metavar="NAME", help="the name that your other devices show for this one (default: the host name)"
    )
    parser.add_argument(
        "--quota-gb",
        metavar="N",
        type=value_parsers.quota,
        help=(
            "gigabytes of disk for your own chunks, and the same amount for other nodes' (default with --network: "
            f"a fifth of the free space, at most 50); {CREDIT_LIMIT}"
        ),
    )
