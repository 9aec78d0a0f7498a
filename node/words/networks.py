"""Making, joining and showing networks, and beginning at a checkpoint."""

from node.value_parsers import quota, session, setting, signer
from node.words import Add


def networks(add: Add) -> None:
    """`network …`."""
    where = "where newcomers ask first: /onion3/ADDRESS:PORT of this home, or of another as NODE@MULTIADDR"
    own = f"{where} (this home alone)"
    made = add("create", "make a network: one file, signed by this home's identity", "network:create")
    made.add_argument("name", metavar="NAME", help="1 to 32 of a–z, 0–9 and hyphens")
    made.add_argument("--mode", choices=("mainnet", "sandbox", "devnet"), required=True, help="what it is for")
    made.add_argument("--bootstrap", metavar="MULTIADDR", nargs="+", action="extend", help=own)
    founders = "ids of the first voters, the Server first (this home)"
    made.add_argument("--founder", metavar="KEY", type=signer, nargs="+", action="extend", help=founders)
    made.add_argument("--transport", choices=("tor", "loopback"), default="tor", help="loopback: devnets only (tor)")
    rules = ("sortition", "rank", "bands")
    made.add_argument("--leader-rule", choices=rules, default="sortition", help="how leaders are drawn (sortition)")
    made.add_argument("--admission-bits", type=int, metavar="N", help="admission takes 2^N hashes (by mode)")
    made.add_argument("--set", type=setting, metavar="NAME=N", action="append", help="a parameter, as slot_s=60")
    made.add_argument("--out", metavar="FILE", help="the network file (NAME.network)")
    made = add(
        "revise", "sign a newer file of a network of this home, with other bootstrap addresses", "network:revise"
    )
    made.add_argument("file", metavar="FILE", help="its newest file")
    made.add_argument("--bootstrap", metavar="MULTIADDR", nargs="+", action="extend", help=f"{where} (as they are)")
    made.add_argument("--out", metavar="FILE", required=True, help="the new file")
    for name, does in (
        ("show", "check a network file and print what it says"),
        ("update", "take a newer file of the network that this home has joined"),
        ("join", "put a home that has no network into one"),
    ):
        made = add(name, does, f"network:{name}")
        made.add_argument("file", metavar="FILE", help="the network file")
    most = "gigabytes of disk for the chunks of others (config.toml, or a fifth of what is free)"
    made.add_argument("--replicas-gb", type=quota, metavar="N", help=most)


def onions(add: Add) -> None:
    """`onion …`, beside `onion` itself."""
    does = "move this node to a new onion; the old one answers for 14 more days"
    made = add("rotate", does, "onion:rotate")
    made.add_argument("--emergency", action="store_true", help="others have its key: the old one ends at once")


def checkpoints(add: Add) -> None:
    """`checkpoint …`."""
    does = "write the newest final checkpoint that this node can show, for newcomers"
    made = add("save", does, "checkpoint:save")
    made.add_argument("file", metavar="FILE", nargs="?", help="the new file (NETWORK-HOUR.checkpoint)")
    made = add("show", "check a checkpoint file from the genesis on, and say what it shows", "checkpoint:show")
    made.add_argument("file", metavar="FILE", help="the checkpoint file")
    made.add_argument("--network", metavar="FILE", help="the file of its network (the one that this home has joined)")
    does = "check a checkpoint file, and have this home's node begin there"
    add("load", does, "checkpoint:load_file").add_argument("file", metavar="FILE", help="the checkpoint file")


def voting(add: Add) -> None:
    """`governance …`."""
    add("list", "list what is voted on, until when, and what can be changed within which bounds", "governance:list_all")
    made = add("propose", "propose a parameter's value or new signers of payouts", "governance:propose")
    made.add_argument("change", metavar="CHANGE", nargs="+", help="PARAMETER N, or signers ACCOUNT ACCOUNT ACCOUNT")
    made.add_argument("--why", metavar="TEXT", default="", help="what the others read beside it")
    proposing = made
    voted = add("vote", "vote on a proposal, for good", "governance:vote")
    done = add("execute", "do what was voted for, once it has waited long enough", "governance:execute")
    for made in (voted, done):
        made.add_argument("proposal", metavar="PROPOSAL", type=session, help="the first digits of its id")
    voted.add_argument("support", choices=("for", "against", "abstain"), type=str.lower, help="the vote")
    for made in (proposing, voted, done):
        made.add_argument(
            "--dry-run", action="store_true", help="say whether it may be done and what it costs, and send nothing"
        )
