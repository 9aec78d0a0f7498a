"""The `keys` commands: export, import, check and rotate keys, protect the vault, and generate onion client keys."""

import argparse
import base64
import os
import sys
from dataclasses import asdict
from pathlib import Path

from consensus.ids import NodeId
from node.appliance import recovery
from node.appliance.outdated_units import check_tpm_binding
from node.backup.passphrase import replace_passphrase
from node.commands.backups.reminders import describe_login_start
from node.commands.money.key_stakes import print_key_stakes
from node.commands.options import CommandParser, logged, not_logged
from node.control.client import answers
from node.exits import DONE, NO, CommandError, ErrorId, UnavailableError, UsageError
from node.files.output_files import output
from node.home.data_directory import Home, passphrase_file
from node.jobs.start_at_login import unlock_at_login
from node.overlay.wire import format_peer_id
from node.sessions.devices.client import devices_to_reconnect
from node.sessions.keys.key_export import (
    check_stored_sessions,
    export,
    import_export,
    merge_export,
    read_export,
    rotate_stopped_node,
)
from node.sessions.keys.missing_keys import IF_ROTATED
from node.text.console import Console, format_count, shell_word
from node.tor.onion import reader_key
from node.wallet.keyring import forget_passphrase
from node.wallet.passphrases import new_passphrase, open_data, passphrase_of, unlock, vault_bytes
from node.wallet.tpm import seal_and_verify
from node.wallet.vault import Secrets, is_vault
from pipeline import durable
from pipeline.proofs.fingerprint import fingerprint

EXPORT_AGAIN = (
    "Earlier exports do not contain the new key: run `lucid-node keys export --out FILE`, "
    "then `lucid-node keys check --from FILE`."
)


def write_new_file(file: Path, data: bytes) -> None:
    """Write a new private file. Raise UsageError if it exists, and UnavailableError if it cannot be written."""
    with output(file, len(data)) as out:
        out.write(data)


def print_keys(home: Home, secrets: Secrets, console: Console, more: dict[str, object] | None = None) -> None:
    """Print the public identity and account, and emit them as the command's JSON result."""
    identity = secrets.identity.public
    address = secrets.address
    console.say(f"  identity  {identity.hex()}")
    console.say(f"  account   0x{address.hex()}")
    result = {"home": str(home.path), "identity": identity, "account": address, "generations": len(secrets.masters)}
    console.result(result | (more or {}))


def show_keys(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print this node's public keys, and the fingerprint by which auditors recognise its recordings."""
    home.check()
    secrets = unlock(home, args.passphrase_file)
    digits = fingerprint(secrets.identity.public)
    peer_id = format_peer_id(NodeId(secrets.identity.public))
    print_keys(home, secrets, console, {"fingerprint": digits, "peer_id": peer_id})
    console.say(f"  libp2p    {peer_id}")
    console.say(f"Fingerprint for auditors: {digits}")
    return DONE


def export_keys(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Write the keys to a passphrase-protected file. Exit with 1 if the voting keys could not be included."""
    home.check()
    with output(args.out) as out:
        secrets = unlock(home, args.passphrase_file)
        phrase = _export_passphrase(args, console)
        data, warning = export(home, secrets, phrase)
        if warning:
            console.warn(warning)
        out.write(data)
    console.say(
        f"Exported the keys to {args.out}. Test them with `lucid-node keys check --from {shell_word(args.out)}`."
    )
    print_keys(home, secrets, console, {"complete": not warning})
    return NO if warning else DONE


def _export_passphrase(args: argparse.Namespace, console: Console) -> bytes:
    """Return the passphrase with which to encrypt a key export.

    The vault's passphrase file would be lost with the machine, so it is never used without a warning.
    """
    vault_file = passphrase_file(args.passphrase_file)
    if args.export_passphrase_file or vault_file is None:
        return new_passphrase(args.export_passphrase_file, "the exported keys")
    if not recovery.is_only_here(vault_file):
        console.warn(
            f"the export is encrypted with the passphrase in {vault_file}: "
            "keep a copy of that passphrase away from this "
            "machine, or choose another with --export-passphrase-file"
        )
        return new_passphrase(vault_file, "the exported keys")
    if not sys.stdin.isatty():
        raise UsageError(
            f"the passphrase in {vault_file} exists only on this machine, so the export would be lost with it: "
            "choose another "
            f"with --export-passphrase-file, or {recovery.remedy()}"
        )
    return new_passphrase(None, "the exported keys", for_others=True)


def import_keys(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Create a data directory from exported keys, or with --update add them to the existing vault."""
    data = read_export(args.file)
    if not is_vault(data):
        raise UsageError(
            f"{args.file} is not a key export, or is damaged: name a file that `lucid-node keys export --out FILE` "
            "wrote",
            ErrorId.KEY_EXPORT_INVALID,
        )
    if args.update:
        return _update_keys(args, home, console, data)
    if home.vault.exists():
        raise UsageError(
            f"{home.path} is already a node's data directory: add --update to import a newer export of its keys, "
            "or choose another directory with --home; nothing was changed"
        )
    home.check_free()
    exported = open_data(data, args.passphrase_file, args.file)
    phrase = new_passphrase(args.vault_passphrase_file or args.passphrase_file, "the key vault")
    imported = import_export(home, exported, phrase)
    console.say(f"Imported the keys into {home.path}.", f"If you rotated them after this export, {IF_ROTATED}.")
    if not imported.has_voting_keys:
        console.warn(
            "this export is from an earlier release and contains no voting keys: the node will register again, "
            "and can vote once the other voters have finalised an era change without it"
        )
    print_keys(home, imported.secrets, console)
    return DONE


def _update_keys(args: argparse.Namespace, home: Home, console: Console, data: bytes) -> int:
    home.check()
    if answers(home.path):
        raise UnavailableError(f"the node in {home.path} is running: run `lucid-node quit`, then import the keys")
    exported = open_data(data, args.passphrase_file, args.file)
    option = args.vault_passphrase_file or args.passphrase_file
    phrase = passphrase_of(vault_bytes(home), option, str(home.vault), home.tpm, flag="--vault-passphrase-file")
    merged = merge_export(home, exported, phrase)
    masters, accounts = merged.masters, merged.accounts
    if masters or accounts:
        console.say(
            f"Added {format_count(masters, 'master key')} and {format_count(accounts, 'account')} to {home.path}."
        )
        if home.network.exists():
            console.say("Start the node and run `lucid-node restore --all` to fetch the sessions that they decrypt.")
    else:
        console.say(f"{home.path} already has every key in {args.file}.")
    print_keys(home, merged.secrets, console, {"added": masters + accounts})
    return DONE


def rotate_keys(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Add a master key for future recordings, or with --account replace the account key."""

    def ask_passphrase() -> bytes | None:
        if args.account and print_key_stakes(home, console, with_identity=False):
            console.say("None of that moves to the new account. The vault keeps the former key for those steps.")
        return passphrase_of(vault_bytes(home), args.passphrase_file, str(home.vault), home.tpm)

    secrets = rotate_stopped_node(home, ask_passphrase, account=args.account, force=args.force)
    if args.account:
        console.say(
            f"The account is now 0x{secrets.address.hex()}: the next registration binds it to this node's identity."
        )
        console.say("The former account still closes the sessions that it opened on the chain.")
        console.say("Its LUCID and coins stay there until you run `lucid-node account collect` with the node running.")
        console.say(
            "`lucid-node wallet` shows any USDT that it receives, "
            "and `lucid-node withdraw all --from TRON-ACCOUNT --to ADDRESS` transfers them."
        )
    else:
        console.say(
            f"Sessions are now recorded under master key {len(secrets.masters) - 1}. Older sessions keep their keys."
        )
    try:
        devices = [] if args.account else devices_to_reconnect(home, secrets)
    except CommandError as error:  # the rotation has happened, and must not be repeated for this
        devices = []
        console.warn(f"any paired device now needs the new key, but they cannot be listed: {error}")
    if devices:
        console.warn(
            f"labels, notes and holds are no longer shared with {', '.join(devices)}. For each that you have, run "
            "`lucid-node pair offer --out FILE` here and `lucid-node pair accept FILE` there. For a lost one, run "
            "`lucid-node pair remove DEVICE`"
        )
    console.say(EXPORT_AGAIN)
    print_keys(home, secrets, console, {"reconnect": devices})
    return DONE


def change_vault_passphrase(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Encrypt the vault with a new passphrase. Exit with 1 if the TPM still holds the old one."""
    home.check()
    if args.new_passphrase_file is None and not sys.stdin.isatty():
        raise UsageError("there is no terminal to ask for the new passphrase: name a file with --new-passphrase-file")
    phrase = passphrase_of(vault_bytes(home), args.passphrase_file, str(home.vault))
    new_phrase = new_passphrase(args.new_passphrase_file, "the key vault from now on", for_others=True)
    changed = f"The keys in {home.path} are now encrypted with the new passphrase."
    change = replace_passphrase(home, phrase, new_phrase, lambda: console.say(changed))
    for label in change["backups_updated"]:
        console.say(f"The new passphrase opens the backup at {label}.")
    for waiting in change["backups_waiting"]:
        console.warn(
            f"the new passphrase does not open the backup at {waiting['label']} until the next backup there: "
            f"{waiting['reason']}"
        )
    console.say("Update any passphrase file. If the node runs as a service, repeat its `service install` command.")
    if os.path.exists(home.access_on):
        console.warn("no device can come in until you run `sudo lucid-node access on` again")
    if phrase is not None:
        console.say("The old passphrase still opens existing key exports and backups, with their future snapshots.")
    if error := change["tpm_error"]:
        console.warn(f"the TPM still holds the old passphrase ({error}): run `lucid-node keys seal-tpm`")
    console.result({"complete": not error, **change})
    return NO if error else DONE


def seal_by_tpm(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Let this machine's TPM or the desktop's keyring unlock the vault, or with --remove stop using it."""
    home.check()
    if args.remove:
        if args.keyring:
            forget_passphrase(home)
        else:
            durable.remove(home.tpm)
        if home.tpm.exists() or home.keyring.exists():
            console.say(
                f"The vault can now be unlocked with its passphrase or the {'TPM' if args.keyring else 'keyring'}."
            )
        else:
            console.say("The vault can now be unlocked only with its passphrase.")
        console.result({"sealed": False})
        return DONE
    phrase = passphrase_of(vault_bytes(home), args.passphrase_file, str(home.vault))
    if phrase is None:
        raise UsageError(
            "this vault has no passphrase, so anyone can open it: set one with `lucid-node keys change-passphrase`"
        )
    if args.keyring:
        login = unlock_at_login(home, phrase)
        console.say("The desktop's keyring now unlocks the vault, for you and for any program that runs as you.")
        console.say("Keep the passphrase: you need it to restore a backup.", *describe_login_start(login))
    else:
        seal_and_verify(home.tpm, phrase)
        console.say(
            "The vault now unlocks automatically on this machine, as long as its boot configuration does not change."
        )
        console.say("Keep the passphrase: you need it on other machines, and on this one after a firmware update.")
        for finding in check_tpm_binding(home):
            console.warn(finding.message)
    console.result({"sealed": True})
    return DONE


def generate_client_key(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Generate an onion client authorisation key for a node's JSON-RPC or web UI. The key is not stored."""
    del args, home
    secret = os.urandom(32)
    key = reader_key(secret)
    spelled = base64.b32encode(secret).decode().rstrip("=")
    console.say(f"  key     {key}")
    console.say(f"  secret  {spelled}")
    console.say(
        "On the node, set network.rpc_reader or web.reader in config.toml to the key. "
        "`lucid-node status` then shows the onion address."
    )
    console.say(
        "On this machine, Tor Browser asks for the secret when you open that address. For other programs, create"
    )
    console.say(
        "a file NAME.auth_private in the ClientOnionAuthDir of your tor, with the line "
        f'ONION:descriptor:x25519:{spelled}, without ".onion".'
    )
    console.result({"key": key, "secret": spelled})
    return DONE


def check_keys(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Test exported keys against this node's recordings. Exit with 1 if they would not restore everything."""
    home.check()
    held = unlock(home, args.passphrase_file)
    option = args.export_passphrase_file or args.passphrase_file
    exported = open_data(read_export(args.file), option, args.file, flag="--export-passphrase-file")
    drill = check_stored_sessions(home, os.path.abspath(args.file), exported, held)
    if drill.faults:
        console.say(f"NOT SAFE: {args.file} would not restore everything.")
        for fault in drill.faults:
            console.say(f"  {fault}")
    else:
        console.say(
            f"{args.file} restores the identity, {format_count(drill.generations, 'master key')} and "
            f"{format_count(drill.sessions, 'session')}."
        )
        console.say(f"{format_count(drill.opened, 'chunk was', 'chunks were')} decrypted using only this export.")
    console.result({"ok": not drill.faults, "drill": asdict(drill)})
    return NO if drill.faults else DONE


def _add_export_passphrase(parser: CommandParser) -> None:
    parser.add_argument(
        "--export-passphrase-file",
        metavar="FILE",
        help="read the export's passphrase from this file (default: the vault passphrase file, else prompt)",
    )


def define_keys(parser: CommandParser) -> None:
    """Define `lucid-node keys`."""
    parser.add_command("show", "show this node's public identity key and account", _define_show)
    parser.add_command("export", "write the keys to a passphrase-protected file", _define_export)
    parser.add_command("import", "create a data directory from exported keys", _define_import)
    parser.add_command(
        "check", "test whether an export alone can decrypt your recordings", _define_check, aliases=["drill"]
    )
    parser.add_command("rotate", "use a new master key for future recordings", _define_rotate)
    parser.add_command("change-passphrase", "set or change the vault's passphrase", _define_change_passphrase)
    parser.add_command("seal-tpm", "let this machine's TPM or the desktop's keyring unlock the vault", _define_seal_tpm)
    parser.add_command(
        "client-auth", "generate an onion client authorisation key", _define_client_auth, aliases=["reader"]
    )


def _define_show(parser: CommandParser) -> None:
    parser.describe(not_logged(show_keys), examples=["lucid-node keys show"])


def _define_export(parser: CommandParser) -> None:
    parser.describe(
        logged(export_keys),
        "The export decrypts all your recordings and lets a restored node vote again. Store the file and its "
        "passphrase separately: anyone who has both can play every recording and vote as this node.",
        "With `--passphrase-file`, the export gets the vault's passphrase unless you give `--export-passphrase-file`, "
        "and a warning is printed. Keep a copy of that passphrase away from this machine. "
        "Exits with 1 if the voting keys could not be included.",
        examples=["lucid-node keys export --out keys.backup"],
    )
    parser.add_argument("--out", metavar="FILE", required=True, help="the file to write")
    _add_export_passphrase(parser)


def _define_import(parser: CommandParser) -> None:
    parser.describe(
        logged(import_keys),
        "To replace a lost machine, import the keys, then run `lucid-node network join FILE`, "
        "`lucid-node run` and `lucid-node restore --all`.",
        examples=["lucid-node keys import keys.backup"],
    )
    parser.add_argument("file", metavar="FILE", help="the exported keys")
    parser.add_argument(
        "--vault-passphrase-file",
        metavar="FILE",
        help="read the vault's passphrase from this file, if it differs from the export's",
    )
    parser.add_argument(
        "--update", action="store_true", help="add the keys of a newer export to an existing data directory"
    )


def _define_check(parser: CommandParser) -> None:
    parser.describe(
        logged(check_keys),
        "Needs the vault's passphrase as well as the export's, because it compares the two sets of keys. "
        "Also reports an export that is too old to restore the voting keys, as those of the first release are. "
        "`doctor` reminds you to run this check. Exits with 1 if the export would not restore everything.",
        examples=["lucid-node keys check --from keys.backup"],
    )
    parser.add_argument("--from", metavar="FILE", dest="file", required=True, help="the exported keys")
    _add_export_passphrase(parser)


def _define_rotate(parser: CommandParser) -> None:
    parser.describe(
        logged(rotate_keys),
        "Existing recordings keep their keys. Stop the node first, and export the keys again afterwards.",
        examples=["lucid-node keys rotate"],
    )
    parser.add_argument(
        "--account", action="store_true", help="replace the key of the chain account instead of the master key"
    )
    parser.add_argument("--force", action="store_true", help="rotate although the session index needs a missing key")


def _define_change_passphrase(parser: CommandParser) -> None:
    parser.describe(
        logged(change_vault_passphrase),
        "The new passphrase opens the connected backups at once, and the others are named. "
        "The keys stay the same, and existing backups and key exports still open with the old passphrase. "
        "If the old one has leaked, also run `lucid-node keys rotate`. "
        "Exits with 1 if the vault was changed but the TPM still holds the old passphrase.",
        examples=["lucid-node keys change-passphrase"],
    )
    parser.add_argument(
        "--new-passphrase-file", metavar="FILE", help="read the new passphrase from this file (default: prompt)"
    )


def _define_seal_tpm(parser: CommandParser) -> None:
    parser.describe(
        logged(seal_by_tpm),
        "The node can then start without a passphrase being typed. The passphrase continues to work.",
        "With --keyring, the node starts and unlocks when you log in to your desktop. Other commands still ask for "
        "the passphrase, but any program that runs as you can obtain it while the keyring is unlocked.",
        examples=["lucid-node keys seal-tpm", "lucid-node keys seal-tpm --keyring"],
    )
    parser.add_argument(
        "--keyring", action="store_true", help="remember the passphrase with the desktop's keyring instead of the TPM"
    )
    parser.add_argument("--remove", action="store_true", help="stop using the TPM, or with --keyring the keyring")


def _define_client_auth(parser: CommandParser) -> None:
    parser.describe(
        not_logged(generate_client_key),
        "The key gives access to a node's web UI or JSON-RPC through its onion service. It is printed and not stored.",
        examples=["lucid-node keys client-auth"],
    )
