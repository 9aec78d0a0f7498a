"""The `release` commands, with which publishers maintain a signed (TUF) repository of Lucid releases.

Each change to the repository takes effect once enough keys have signed it.
"""

import argparse
import platform
from collections.abc import Sequence
from functools import partial
from hashlib import sha256
from pathlib import Path
from typing import Any, Final

from node.commands.installation import man_pages
from node.commands.operation.update import wheel_progress
from node.commands.options import CommandParser, not_logged
from node.exits import DONE, UsageError
from node.files.input_files import read_input
from node.files.output_files import output
from node.home.data_directory import Home
from node.text import value_parsers
from node.text.console import Console, format_time, shell_word
from node.text.value_parsers import key as read_key
from node.updates import debian
from node.updates.publishing import (
    STAGES,
    PublishRequest,
    build_unsigned,
    create_repository,
    create_signing_key,
    publish_release,
    verified_viewer,
    withdraw_release,
)
from node.updates.tuf_repository import ReleaseRepository, public, signer
from node.wallet.passphrases import new_passphrase, open_data

VAULT_BYTES_MAX: Final = 1 << 20
ROOT_BYTES_MAX: Final = 512_000


def init_repository(args: argparse.Namespace, _home: Home, console: Console) -> int:
    """Generate the signing keys, and create a repository signed by them."""
    folder = ReleaseRepository(Path(args.folder))
    keys = Path(args.keys)
    phrase = new_passphrase(args.passphrase_file, "the release key set")
    count = create_repository(folder, keys, phrase)
    console.say(f"{folder.path} is ready for releases. Its {count} signing keys are in {keys}.")
    console.say(
        "Distribute the keys now: one root key and one targets key to each of three people. Keep online.key here."
    )
    console.say(f"Give {folder.path}/metadata/1.root.json to each node once, through a channel that its owner trusts.")
    return _print_repository(folder, console)


def key(args: argparse.Namespace, _home: Home, console: Console) -> int:
    """Generate a signing key and print its public key."""
    phrase = new_passphrase(args.passphrase_file, f"the key {args.file}")
    public_key = create_signing_key(Path(args.file), phrase)
    console.say(f"Wrote a new key to {args.file}. Its public key, for `lucid-node release replace-key DIR OLD NEW`:")
    console.say(f"  {public_key.hex()}")
    console.result({"file": args.file, "public": public_key})
    return DONE


def publish(args: argparse.Namespace, _home: Home, console: Console) -> int:
    """Build a release from this checkout and add it to the repository."""
    folder = ReleaseRepository(Path(args.folder))
    request = PublishRequest(
        pythons=args.python or ("3.11",),
        machines=args.platform or tuple(debian.ARCHITECTURES),
        stages=args.stages or STAGES,
        debian=Path(args.debian) if args.debian else None,
        man_pages=man_pages.render(args.full_parser()) if args.debian else {},
    )
    packages = publish_release(folder, request, partial(_signers, args), console.say, partial(wheel_progress, console))
    return _print_repository(folder, console, debian=[str(file) for file in packages])


def build_packages(args: argparse.Namespace, _home: Home, console: Console) -> int:
    """Build an unsigned Debian package and a wheel from this checkout."""
    python = args.python or debian.local_python()
    machine = args.platform or platform.machine()
    if machine not in debian.ARCHITECTURES:
        raise UsageError(f"there are no packages for {machine}: choose x86_64 or aarch64 with --platform")
    console.say(f"Building for {machine} and Python {python}. The first build downloads about 100 MB …")
    files = build_unsigned(python, machine, Path(args.out), man_pages.render(args.full_parser()))
    console.say(*(f"Wrote {file}." for file in files))
    if len(files) == 1:
        console.say("This system has no dpkg-deb, so there is no Debian package.")
    console.result({"files": [str(file) for file in files]})
    return DONE


def copy_viewer(args: argparse.Namespace, _home: Home, console: Console) -> int:
    """Check a release's standalone viewer against the publishers' signatures, and write it to a file."""
    root = read_input(args.root, ROOT_BYTES_MAX, "root.json")
    release, page = verified_viewer(args.folder, root, args.release)
    with output(args.out, len(page), 0o644) as out:
        out.write(page)
    digest = sha256(page).hexdigest()
    console.say(f"Wrote the viewer of release {release.version} to {args.out}. The publishers' signatures are valid.")
    console.say(f"SHA-256: {digest}")
    console.result({"version": release.version, "out": args.out, "sha256": digest})
    return DONE


def sign(args: argparse.Namespace, _home: Home, console: Console) -> int:
    """Sign the repository's pending changes."""
    folder = ReleaseRepository(Path(args.folder))
    if not args.key:
        raise UsageError("name the key to sign with: --key FILE")
    folder.sign(_signers(args))
    return _print_repository(folder, console)


def show(args: argparse.Namespace, _home: Home, console: Console) -> int:
    """Print the state of the repository."""
    return _print_repository(ReleaseRepository(Path(args.folder)), console)


def renew(args: argparse.Namespace, _home: Home, console: Console) -> int:
    """Extend the expiry dates of the repository's metadata."""
    folder = ReleaseRepository(Path(args.folder))
    folder.renew()
    folder.sign(_signers(args))
    return _print_repository(folder, console)


def withdraw(args: argparse.Namespace, _home: Home, console: Console) -> int:
    """Remove a release from the repository's list."""
    folder = ReleaseRepository(Path(args.folder))
    withdraw_release(folder, args.version)
    folder.sign(_signers(args))
    return _print_repository(folder, console)


def replace_key(args: argparse.Namespace, _home: Home, console: Console) -> int:
    """Replace a signing key in the repository's root metadata."""
    folder = ReleaseRepository(Path(args.folder))
    try:
        new = bytes.fromhex(read_key(args.new))
    except argparse.ArgumentTypeError as error:
        raise UsageError(str(error)) from error
    roles = folder.replace_key(args.old.strip().lower(), public(new))
    folder.sign(_signers(args))
    console.say(f"The new key can sign {', '.join(roles)} once enough of the other keys have signed this change.")
    return _print_repository(folder, console)


def _signers(args: argparse.Namespace) -> list[Any]:
    """Return the signers for the keys given with --key."""
    opened = [open_data(read_input(name, VAULT_BYTES_MAX, "key"), args.passphrase_file, name) for name in args.key]
    return [signer(one.identity_seed) for one in opened]


def _page_files(folder: ReleaseRepository, names: dict[str, str]) -> dict[str, str]:
    """Return the paths of the named pages by version, for the releases that have them."""
    return {version: str(file) for version, name in names.items() if (file := folder.page(name)) is not None}


def _print_repository(folder: ReleaseRepository, console: Console, **more: Sequence[str]) -> int:
    """Print the repository's releases, keys and missing signatures."""
    releases = folder.releases()
    missing = folder.missing_signatures()
    until = folder.expires()
    root = folder.root
    viewers = _page_files(folder, {release.version: release.viewer for release in releases})
    pages = _page_files(folder, {release.version: release.auditor_page for release in releases})
    checkers = _page_files(folder, {release.version: release.checker for release in releases})
    for release in releases:
        spread = ", ".join(f"{stage.percent}% after {stage.hours}h" for stage in release.stages)
        console.say(
            f"{release.version:<12} {format_time(release.published)}  {spread}; "
            f"{', '.join(each.platform for each in release.wheelhouses)}"
        )
        for kind, files in (("viewer", viewers), ("auditor", pages), ("checker", checkers)):
            if release.version in files:
                console.say(f"  {kind:<10} {files[release.version]}")
    for role, held in root.roles.items():
        ids = ", ".join(each[:12] for each in held.keyids)
        console.say(
            f"{role:<12} {held.threshold} of the keys {ids}, valid until {until[role]:%Y-%m-%d}"
            if role in until
            else f"{role:<12} {ids}"
        )
    for role, count in missing.items():
        what = "the online key must sign" if role == "timestamp" else f"{count} more of the {role} keys must sign"
        console.say(f"PENDING      {what}: `lucid-node release sign {shell_word(folder.path)} --key FILE`")
    if not missing:
        console.say("All changes are signed and visible to nodes.")
    result = {
        "releases": [
            {"version": release.version, "number": release.number, "published": release.published}
            for release in releases
        ],
        "viewers": viewers,
        "auditor_pages": pages,
        "checkers": checkers,
        "lacks": missing,
        "expires": {role: round(1000 * one.timestamp()) for role, one in until.items()},
        "keys": {role: held.keyids for role, held in root.roles.items()},
    }
    console.result({**result, **more})
    return DONE


def _add_repository(parser: CommandParser) -> None:
    parser.add_argument("folder", metavar="DIR", help="the release repository that `release init` created")


def _add_keys(parser: CommandParser) -> None:
    parser.add_argument(
        "--key", metavar="FILE", action="append", default=[], help="sign with this key; can be repeated"
    )


def define_release(parser: CommandParser) -> None:
    """Define `lucid-node release`."""
    parser.describe(
        None,
        "Releases are published in a TUF repository. A change takes effect once enough of the publishers have signed "
        "it.",
    )
    parser.add_command(
        "init", "create a release repository and its seven signing keys", _define_init, aliases=["begin"]
    )
    parser.add_command("build", "build an unsigned Debian package and a wheel from this checkout", _define_build)
    parser.add_command("publish", "build a release from this checkout and add it to the repository", _define_publish)
    parser.add_command("sign", "sign pending changes", _define_sign)
    parser.add_command("show", "list the releases, the missing signatures and the expiry dates", _define_show)
    parser.add_command("viewer", "verify a release's standalone viewer and write it to a file", _define_viewer)
    parser.add_command("renew", "extend the expiry dates of the publishers' signatures", _define_renew)
    parser.add_command("withdraw", "remove a release from the repository", _define_withdraw)
    parser.add_command("key", "generate a signing key and print its public key", _define_key)
    parser.add_command("replace-key", "replace a signing key that was lost or has a new owner", _define_replace_key)


def _define_init(parser: CommandParser) -> None:
    parser.describe(not_logged(init_repository), examples=["lucid-node release init releases --keys release-keys"])
    parser.add_argument(
        "folder", metavar="DIR", help="the directory to create; any web server or onion service can serve it to nodes"
    )
    parser.add_argument(
        "--keys",
        metavar="KEYS",
        required=True,
        help="a new directory for the keys, which you then hand to their owners",
    )


def _define_build(parser: CommandParser) -> None:
    parser.describe(
        not_logged(build_packages),
        "A Debian package works with one version of Python: 3.11 on Debian 12, 3.12 on Ubuntu 24.04, 3.13 on Debian 13 "
        "and 3.14 on Ubuntu 26.04. DEBFULLNAME and DEBEMAIL name its maintainer.",
        examples=["lucid-node release build --python 3.13"],
    )
    parser.add_argument("--out", metavar="DIR", default="dist", help="where to write them (default: dist)")
    parser.add_argument("--python", metavar="X.Y", choices=debian.PYTHONS, help="3.11 to 3.14 (default: this system's)")
    parser.add_argument(
        "--platform", metavar="CPU", choices=debian.ARCHITECTURES, help="x86_64 or aarch64 (default: this machine's)"
    )


def _define_publish(parser: CommandParser) -> None:
    parser.describe(
        not_logged(publish), examples=["lucid-node release publish releases --key targets-1.key --debian packages"]
    )
    _add_repository(parser)
    _add_keys(parser)
    parser.add_argument(
        "--platform",
        metavar="CPU",
        action="append",
        choices=("x86_64", "aarch64"),
        help="x86_64 or aarch64; can be repeated (default: both)",
    )
    parser.add_argument(
        "--python",
        metavar="X.Y",
        action="append",
        choices=debian.PYTHONS,
        help="3.11 to 3.14; can be repeated (default: 3.11, as in Debian 12)",
    )
    parser.add_argument(
        "--stages",
        metavar="STAGES",
        type=value_parsers.stages,
        help=(
            'the staged rollout: the share of nodes that update after each delay (default: "5%% 0h, 25%% 24h, '
            '100%% 72h")'
        ),
    )
    parser.add_argument(
        "--debian", metavar="OUT", help="also write Debian packages with the same content to this directory"
    )


def _define_sign(parser: CommandParser) -> None:
    parser.describe(
        not_logged(sign),
        "With the online key, this also marks the repository's current state as the newest.",
        examples=["lucid-node release sign releases --key targets-2.key --key online.key"],
    )
    _add_repository(parser)
    _add_keys(parser)


def _define_show(parser: CommandParser) -> None:
    parser.describe(not_logged(show), examples=["lucid-node release show releases"])
    _add_repository(parser)


def _define_viewer(parser: CommandParser) -> None:
    parser.describe(
        not_logged(copy_viewer),
        "A guest can open this file in Tor Browser instead of running the page that the owner serves.",
        examples=["lucid-node release viewer releases --root root.json --out lucid-viewer.html"],
    )
    parser.add_argument("folder", metavar="DIR", help="a release repository, or a copy of one")
    parser.add_argument("--root", metavar="FILE", required=True, help="the root.json that the publishers gave you")
    parser.add_argument("--out", metavar="FILE", required=True, help="the file to write")
    parser.add_argument("--release", metavar="VERSION", help="the release to take it from (default: the newest)")


def _define_renew(parser: CommandParser) -> None:
    parser.describe(
        not_logged(renew), examples=["lucid-node release renew releases --key root-1.key --key targets-1.key"]
    )
    _add_repository(parser)
    _add_keys(parser)


def _define_withdraw(parser: CommandParser) -> None:
    parser.describe(
        not_logged(withdraw),
        "Nodes that have already installed it keep it.",
        examples=["lucid-node release withdraw releases 0.1.0 --key targets-1.key"],
    )
    _add_repository(parser)
    parser.add_argument("version", metavar="VERSION", help="the version, as `release show` lists it")
    _add_keys(parser)


def _define_key(parser: CommandParser) -> None:
    parser.describe(not_logged(key), examples=["lucid-node release key ann.key"])
    parser.add_argument("file", metavar="FILE", help="the passphrase-protected key file to write")


def _define_replace_key(parser: CommandParser) -> None:
    parser.describe(
        not_logged(replace_key),
        examples=["lucid-node release replace-key releases 3dac3c75 NEW_PUBLIC_KEY --key root-1.key"],
    )
    _add_repository(parser)
    parser.add_argument("old", metavar="OLD", help="a prefix of the old key's ID, as `release show` lists it")
    parser.add_argument("new", metavar="NEW", help="the public key that `release key` printed")
    _add_keys(parser)
