"""Other machines that become nodes."""

from node.value_parsers import quota
from node.words import Add


def images(add: Add) -> None:
    """`image …`."""
    _seed(add)
    made = add("oci", "for maintainers: build a container's image without a shell, as an OCI archive", "image:oci")
    made.add_argument("out", metavar="FILE", help="the new archive, which podman and docker load")
    made.add_argument(
        "--package",
        metavar="FILE",
        action="append",
        help="a Debian package for Python 3.11; several for more (built here)",
    )


def _seed(add: Add) -> None:
    does = "write what makes a Raspberry Pi with Ubuntu Server a node at its first start"
    made = add("seed", does, "image:seed")
    made.add_argument(
        "place", metavar="FILE", help="the card's boot partition as it is mounted, an image of a card, or a new folder"
    )
    made.add_argument("--network", metavar="FILE", required=True, help="the file of the network to join")
    made.add_argument("--package", metavar="FILE", required=True, help="the program: lucid-node_….deb for that machine")
    made.add_argument("--wifi", metavar="NAME", help="the Wi-Fi's name; a cable needs none")
    made.add_argument(
        "--wifi-passphrase-file", metavar="FILE", help="its first line is the Wi-Fi's passphrase (asked for)"
    )
    made.add_argument("--country", metavar="CC", help="where the Wi-Fi is, in two letters, as DE")
    made.add_argument("--quota-gb", type=quota, metavar="N", help="disk for your own chunks, and as much for others'")
    made.add_argument("--time-zone", metavar="ZONE", help="as Europe/Berlin (UTC)")
    made.add_argument(
        "--ssh-key", metavar="FILE", action="append", default=[], help="a public key that may log in (nobody may)"
    )
    made.add_argument("--name", metavar="NAME", default="lucid", help="what the machine is called (lucid)")
    made.add_argument("--releases", metavar="URL", help="http://ADDRESS.onion that the node takes new releases from")
    made.add_argument("--root", metavar="FILE", help="with --releases: root.json, which says whose signatures count")
