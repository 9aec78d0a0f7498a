"""The `image` commands: first-boot files for a Raspberry Pi, and an OCI container image."""

import argparse
import re
import tempfile
import zoneinfo
from contextlib import suppress
from pathlib import Path
from typing import Final

import consensus
from node.appliance.card_image import build_image
from node.appliance.cloud_init import SSID_BYTES_MAX, Seed, derive_wifi_key, write_seed
from node.appliance.firstboot import FirstDevice
from node.appliance.oci import image
from node.commands.backups.output import progress_reporter
from node.commands.options import CommandParser, not_logged
from node.exits import DONE, UsageError
from node.files.input_files import read_input
from node.files.output_files import output
from node.home.data_directory import Home
from node.network_spec.credit_limit import CREDIT_LIMIT, explain_offer
from node.network_spec.membership import load
from node.text import value_parsers
from node.text.console import Console, size
from node.text.value_parsers import decode_text, line, zone_name
from node.updates import debian
from node.wallet.passphrases import read_other_passphrase

FILE_BYTES_MAX: Final = 4 << 20
UBUNTU_PYTHON: Final = "3.12"
OCI_PYTHON: Final = "3.11"
"""The Python version of Debian 12."""
_KEY: Final = re.compile(r"(?:ssh|ecdsa|sk)-[\w@.-]+ [A-Za-z0-9+/]+=*( .*)?")


def seed(args: argparse.Namespace, _home: Home, console: Console) -> int:
    """Write the files that set up a node on a Raspberry Pi's first boot."""
    sha256 = _base_hash(args)
    device = _first_device(args)
    network = _network(args.network, is_needed=device is None)
    about = debian.control_fields(args.package)
    wifi = _wifi(args.wifi) if args.wifi is not None else None
    if bool(args.releases) != bool(args.root):
        raise UsageError(
            "--releases and --root must be used together: they name the repository and its trusted signing keys"
        )
    made = Seed(
        package=f"lucid-node_{about['Architecture']}.deb",  # a fixed name, so that a later seed replaces it
        network=network,
        name=_host_name(args.name),
        quota_gb=args.quota_gb,
        time_zone=_time_zone(args.time_zone) if args.time_zone else None,
        keys=tuple(key for file in args.ssh_key for key in _keys(file)),
        wifi=wifi,
        wifi_key=derive_wifi_key(
            wifi,
            read_other_passphrase(args.wifi_passphrase_file, f"the Wi-Fi network {wifi}", "--wifi-passphrase-file"),
        )
        if wifi
        else None,
        country=_country(args.country) if args.country else None,
        releases=args.releases,
        root=read_input(args.root, FILE_BYTES_MAX, "root.json") if args.root else b"",
        device=device,
    )
    target = Path(args.place)
    if args.base is None:
        warnings = write_seed(made, Path(args.package), target)
        console.say(f"Wrote the files for a Raspberry Pi with Ubuntu Server to {target}: version {about['Version']}.")
    else:
        progress = progress_reporter(console, "Unpacking")
        warnings = build_image(Path(args.base), sha256, made, Path(args.package), target, progress)
        console.say(f"Wrote the image {target}, {size(target.stat().st_size)}: version {about['Version']}.")
        console.say(
            "Write it to a card with Raspberry Pi Imager, under Use custom. One image serves any number of cards."
        )
    for warning in warnings:
        console.warn(warning)
    if f"+py{UBUNTU_PYTHON}" not in about["Version"] or about["Architecture"] != "arm64":
        console.warn(
            f"this package ({about['Architecture']}, {about['Version']}) does not match Ubuntu Server 24.04 on a "
            f"Raspberry Pi, which could not install it: use lucid-node_…+py{UBUNTU_PYTHON}_arm64.deb"
        )
    if made.wifi and not made.country:
        console.warn("without a country, the Pi may not find the router's Wi-Fi channel: add one, such as --country DE")
    if not made.keys:
        task = "administer" if device else "log in to"
        console.warn(f"nobody will be able to {task} that machine: add a public key with --ssh-key")
    for sentence in explain_offer(made.quota_gb if made.network else None):
        console.say(sentence)
    console.say("Insert the card, power the Pi on, and wait about 15 minutes. An attached screen shows the progress.")
    console.say(
        "It then writes its recovery kit, the keys and their passphrase, to the card. The node starts once you have"
    )
    console.say("  1. moved the directory lucid-recovery-… from the card to another computer, and")
    console.say("  2. copied the file lucid-receipt-….txt from that directory back to the card.")
    if device:
        console.say(f"The link and the second factor for “{device.name}” are in that directory's access.txt.")
    console.result({"place": str(target), "files": [*made.files(), made.package], "version": about["Version"]})
    return DONE


def oci(args: argparse.Namespace, _home: Home, console: Console) -> int:
    """Build an OCI image archive from Debian packages."""
    with output(args.out, mode=0o644) as out, tempfile.TemporaryDirectory(prefix="oci-") as folder:
        packages = [Path(file) for file in args.package or ()]
        if not packages:
            checkout = Path(consensus.__file__ or "").parent.parent
            console.say("Building the Debian packages …")
            packages = [
                debian.built(checkout, OCI_PYTHON, architecture, Path(folder)) for architecture in debian.ARCHITECTURES
            ]
        by_arch = {debian.control_fields(str(file))["Architecture"]: file for file in packages}
        console.say(f"Building the image for {' and '.join(sorted(by_arch))} …")
        digest = image(by_arch, OCI_PYTHON, out)
    console.say(f"Wrote {args.out}, {size(Path(args.out).stat().st_size)}: {digest}")
    console.result({"out": args.out, "digest": digest, "architectures": sorted(by_arch)})
    return DONE


def _base_hash(args: argparse.Namespace) -> str:
    """Return the SHA-256 that the base image must have. A whole line of SHA256SUMS may have been pasted."""
    if (args.base is None) != (args.sha256 is None):
        raise UsageError("--base and --sha256 must be used together: they name the downloaded image and its checksum")
    if args.base is None:
        return ""
    if not args.place.lower().endswith(".img"):
        raise UsageError(f"{args.place} would be an unpacked card image: give it a name that ends in .img")
    if (match := re.fullmatch(r"(?:sha256:)?([0-9a-f]{64})(?:\s.*)?", line(args.sha256).lower())) is None:
        raise UsageError(f"{args.sha256!r} is not a SHA-256: copy the 64 digits from the publisher's SHA256SUMS")
    return match[1]


def _first_device(args: argparse.Namespace) -> FirstDevice | None:
    if args.access_totp and args.access is None:
        raise UsageError("--access-totp describes a device: name one with --access")
    return None if args.access is None else FirstDevice(args.access, args.access_totp)


def _network(file: str | None, *, is_needed: bool) -> bytes:
    if file is None:
        if is_needed:
            raise UsageError("the Pi would have nothing to do: add --network FILE, --access NAME or both")
        return b""
    load(Path(file))  # report an invalid network file now, because the Pi may have no screen
    return read_input(file, FILE_BYTES_MAX, "network file")


def _wifi(text: str) -> str:
    name = line(text)
    if not name or not name.isprintable() or len(name.encode()) > SSID_BYTES_MAX:
        raise UsageError(f"{text!r} is not a valid Wi-Fi name: it must have 1 to {SSID_BYTES_MAX} bytes")
    return name


def _country(text: str) -> str:
    if not re.fullmatch("[A-Za-z]{2}", code := line(text)) or not _is_country(code.upper()):
        raise UsageError(
            f"{text!r} is not a country code: write the two letters of ISO 3166, such as DE, US, "
            "or GB for the United Kingdom"
        )
    return code.upper()


def _is_country(code: str) -> bool:
    """Look a code up in the time zone database. Without that, only the usual mistakes are known."""
    for folder in zoneinfo.TZPATH:
        with suppress(OSError):
            return f"\n{code}\t" in Path(folder, "iso3166.tab").read_text(encoding="utf-8")
    return code not in {"UK", "EN", "EU"}


def _time_zone(text: str) -> str:
    try:
        return zone_name(text)
    except argparse.ArgumentTypeError as error:
        raise UsageError(str(error)) from error


def _host_name(text: str) -> str:
    if not re.fullmatch("[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?", value := line(text).lower()):
        raise UsageError(f"{text!r} is not a valid host name: use letters a to z, digits and hyphens")
    return value


def _keys(name: str) -> list[str]:
    """Return the public SSH keys in a file, even if an editor changed its encoding."""
    try:
        rows = [line(row) for row in decode_text(read_input(name, FILE_BYTES_MAX, "SSH key")).splitlines()]
    except ValueError as error:
        raise UsageError(f"{name} is not an SSH key: {error}") from error
    if any("PRIVATE KEY" in row for row in rows):
        raise UsageError(f"{name} is a private key, which must stay with you: use {name}.pub")
    keys = [row for row in rows if row and not row.startswith("#")]
    if not keys or not all(_KEY.fullmatch(row) for row in keys):
        raise UsageError(f"{name} contains no public SSH key: `ssh-keygen` creates one in ~/.ssh/id_ed25519.pub")
    return keys


def define_image(parser: CommandParser) -> None:
    """Define `lucid-node image`."""
    parser.add_command("seed", "write the files that turn a Raspberry Pi into a node on first boot", _define_seed)
    parser.add_command("oci", "build a container image as an OCI archive (for maintainers)", _define_oci)


def _define_seed(parser: CommandParser) -> None:
    parser.describe(
        not_logged(seed),
        "With --base, it creates an image that you can write to a card. Otherwise the card must already contain Ubuntu "
        "Server. It needs no root and downloads nothing.",
        examples=[
            "lucid-node image seed /media/system-boot --network club.network --package lucid-node_arm64.deb",
            "lucid-node image seed pi.img --base ubuntu.img.xz --sha256 HEX --access laptop --package lucid.deb",
        ],
    )
    parser.add_argument(
        "place",
        metavar="FILE",
        help="the card's mounted boot partition, a card image, or a new directory; with --base, a new .img file",
    )
    parser.add_argument(
        "--base", metavar="FILE", help="Ubuntu Server for Raspberry Pi, as a downloaded .img.xz or .img"
    )
    parser.add_argument("--sha256", metavar="HEX", help="with --base: that file's checksum, from its publisher")
    parser.keep_abbreviations("--ssh-key")
    parser.add_argument("--network", metavar="FILE", help="the file of the network to join; optional with --access")
    parser.add_argument(
        "--access",
        metavar="NAME",
        type=value_parsers.display_name,
        help="turn unattended access on for this device; its link and password will be in the recovery kit",
    )
    parser.add_argument(
        "--access-totp", action="store_true", help="with --access: use an authenticator app instead of a password"
    )
    parser.add_argument(
        "--package", metavar="FILE", required=True, help="the lucid-node Debian package for that machine"
    )
    parser.add_argument("--wifi", metavar="NAME", help="the Wi-Fi network name (SSID); not needed with Ethernet")
    parser.add_argument(
        "--wifi-passphrase-file",
        metavar="FILE",
        help="read the Wi-Fi passphrase from the first line of this file (default: prompt)",
    )
    parser.add_argument("--country", metavar="CC", help="the two-letter country code for Wi-Fi, such as DE")
    parser.add_argument(
        "--quota-gb",
        metavar="N",
        type=value_parsers.quota,
        help=f"gigabytes of disk for your own chunks, and the same amount for other nodes'; {CREDIT_LIMIT}",
    )
    parser.add_argument("--time-zone", metavar="ZONE", help="the time zone, such as Europe/Berlin (default: UTC)")
    parser.add_argument(
        "--ssh-key",
        metavar="FILE",
        action="append",
        default=[],
        help="a public SSH key that may log in; can be repeated (default: no logins)",
    )
    parser.add_argument("--name", metavar="NAME", default="lucid", help="the host name (default: lucid)")
    parser.add_argument(
        "--releases", metavar="URL", help="the release repository for automatic updates: http://ADDRESS.onion"
    )
    parser.add_argument(
        "--root", metavar="FILE", help="with --releases: the root.json that lists the trusted signing keys"
    )


def _define_oci(parser: CommandParser) -> None:
    parser.describe(
        not_logged(oci),
        "The image contains no shell. podman and docker can load the archive.",
        examples=["lucid-node image oci lucid-node.tar"],
    )
    parser.add_argument("out", metavar="FILE", help="the archive to write")
    parser.add_argument(
        "--package",
        metavar="FILE",
        action="append",
        help="a Debian package for Python 3.11; can be repeated (default: build the packages from this checkout)",
    )
