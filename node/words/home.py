"""Making a home, and checking it."""

from node.value_parsers import quota
from node.words import Add


def making(add: Add) -> None:
    """`init`."""
    made = add("init", "make a home: identity, keys in a passphrase vault, commented settings", "init:init")
    made.add_argument(
        "--insecure-plaintext-keys", action="store_true", help="keys without a passphrase, for tests only"
    )
    made.add_argument("--network", metavar="FILE", help="the file of the network to join")
    pair = "become another device of an owner, by the offer in FILE, or the text of its QR code"
    made.add_argument("--pair", metavar="FILE|TEXT", help=pair)
    made.add_argument("--code-file", metavar="FILE", help="its first line is the offer's code (asked for)")
    made.add_argument("--name", metavar="NAME", help="what the owner's devices call this one (this machine's name)")
    most = "gigabytes of disk for your own chunks, and as many for others' (with --network: a fifth of what is free)"
    made.add_argument("--quota-gb", type=quota, metavar="N", help=most)


def checking(add: Add) -> None:
    """`doctor`, `completion`."""
    made = add("doctor", "check this machine and this home, with a mend for each finding", "doctor:doctor")
    made.add_argument("--display", metavar=":N", help="the X display to check (DISPLAY)")
    does = "have a shell complete these commands: its script, or with --install where the shells look"
    made = add("completion", does, "completion:complete")
    made.add_argument("shell", choices=("bash", "zsh", "fish"), nargs="?", help="print this shell's script")
    made.add_argument("--install", action="store_true", help="write all three, for all users as root")
    made.add_argument("--remove", action="store_true", help="take them away again")
