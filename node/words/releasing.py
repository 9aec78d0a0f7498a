"""Releases, for those who publish them."""

import argparse

from node.value_parsers import stages
from node.words import Add


def releasing(add: Add) -> None:
    """`release …`."""
    made = add("begin", "make a folder for releases, with seven keys that sign them", "release:begin")
    made.add_argument("folder", metavar="DIR", help="what nodes will read: any web server or onion can serve it")
    made.add_argument(
        "--keys", metavar="KEYS", required=True, help="a new folder for the keys, to be handed out to their people"
    )
    made = add("publish", "build a release from this checkout, and list it", "release:publish")
    made.add_argument("folder", metavar="DIR", help="as `release begin` made it")
    _keys(made)
    made.add_argument(
        "--platform",
        metavar="CPU",
        action="append",
        choices=("x86_64", "aarch64"),
        help="several times for more (both)",
    )
    made.add_argument(
        "--python",
        metavar="X.Y",
        action="append",
        choices=("3.11", "3.12", "3.13"),
        help="several times for more (3.11, Debian 12's)",
    )
    made.add_argument(
        "--stages", type=stages, metavar="STAGES", help="how many nodes take it when (5%% 0h, 25%% 24h, 100%% 72h)"
    )
    made.add_argument(
        "--debian", metavar="OUT", help="also write Debian packages with the same content into this folder"
    )
    made = add(
        "sign", "sign what waits for signatures; with the online key also say that this is the newest", "release:sign"
    )
    made.add_argument("folder", metavar="DIR", help="as `release begin` made it")
    _keys(made)
    made = add("show", "the releases, whose signatures they lack, and until when they are good", "release:show")
    made.add_argument("folder", metavar="DIR", help="as `release begin` made it")
    made = add("renew", "have the signatures of people be good for longer", "release:renew")
    made.add_argument("folder", metavar="DIR", help="as `release begin` made it")
    _keys(made)
    made = add("withdraw", "list a release no more: nodes that have it keep it", "release:withdraw")
    made.add_argument("folder", metavar="DIR", help="as `release begin` made it")
    made.add_argument("version", metavar="VERSION", help="as `release show` lists it")
    _keys(made)
    made = add("key", "make a key of your own, and print its public half", "release:key")
    made.add_argument("file", metavar="FILE", help="a new file, which a passphrase closes")
    made = add(
        "replace-key", "put another key in the place of one that was lost or has another owner", "release:replace_key"
    )
    made.add_argument("folder", metavar="DIR", help="as `release begin` made it")
    made.add_argument("old", metavar="OLD", help="the first digits of its id, as `release show` lists it")
    made.add_argument("new", metavar="NEW", help="what `release key` printed")
    _keys(made)


def _keys(made: argparse.ArgumentParser) -> None:
    made.add_argument(
        "--key", metavar="FILE", action="append", default=[], help="sign with this key; several times for more"
    )
