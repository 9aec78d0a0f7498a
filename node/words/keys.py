"""The keys of a home, and a second device."""

from node.value_parsers import account, coins
from node.words import Add


def pairing(add: Add) -> None:
    """`pair …`."""
    made = add("offer", "seal what a second device needs under a code, for one hour and one use", "pair:offer")
    made.add_argument("--out", metavar="FILE", required=True, help="the offer; `init --pair FILE` takes it")
    made.add_argument("--name", metavar="NAME", help="what the other devices call this one (this machine's name)")
    add("devices", "list the owner's devices; exit 1 if two came by one offer", "pair:devices")


def keys(add: Add) -> None:
    """`keys …`."""
    add(
        "show",
        "show what is public of this home: the identity that others know it by, its account",
        "keys:show_keys",
    )
    made = add("export", "write the keys to a file under a passphrase", "keys:export_keys")
    made.add_argument("--out", metavar="FILE", required=True, help="the exported keys")
    made.add_argument("--export-passphrase-file", metavar="FILE", help="passphrase of the export, if not the vault's")
    made = add("import", "make a home from exported keys", "keys:import_keys")
    made.add_argument("file", metavar="FILE", help="the exported keys")
    made.add_argument("--vault-passphrase-file", metavar="FILE", help="passphrase of the vault, if not the export's")
    made.add_argument("--update", action="store_true", help="add the keys of a newer export to this existing home")
    made = add(
        "rotate", "record from now on under a new master key; what was recorded keeps its own", "keys:rotate_keys"
    )
    made.add_argument(
        "--account", action="store_true", help="give the chain's account a new key, and leave the master keys"
    )
    made.add_argument("--force", action="store_true", help="rotate although the session index needs a missing key")
    does = "have this machine's TPM open the vault, so that the node starts by itself; the passphrase goes on working"
    made = add("seal-tpm", does, "keys:seal_by_tpm")
    made.add_argument("--remove", action="store_true", help="forget it: only the passphrase opens the vault then")
    add("reader", "make a key with which to reach a node's page or JSON-RPC by its onion", "keys:make_reader")
    made = add("drill", "try whether exported keys alone would open this home's recordings", "keys:drill_keys")
    made.add_argument("--from", dest="file", metavar="FILE", required=True, help="the exported keys")
    made.add_argument("--export-passphrase-file", metavar="FILE", help="passphrase of the export, if not the vault's")


def accounts(add: Add) -> None:
    """`account …`."""
    does = "write an account that wallets import to a keystore file; this node never signs with it"
    made = add("create", does, "account:create")
    made.add_argument("--out", metavar="FILE", required=True, help="the keystore")
    made.add_argument("--export-passphrase-file", metavar="FILE", help="passphrase of the keystore, if not the vault's")
    some = "have the running node send it so many (0.01; 0: none)"
    made.add_argument("--coins", metavar="N", type=coins, default=10**16, help=some)
    made = add("send", "send coins of the running node's account, and wait for the block", "account:send")
    made.add_argument("to", metavar="ACCOUNT", type=account, help="whom: 0x and 40 hex digits")
    made.add_argument("amount", metavar="N", type=coins, help="how many, as 0.05")
    made.add_argument("--lucid", action="store_true", help="LUCID instead of coins")
    does = "move what accounts still have that `keys rotate --account` replaced to the one of now"
    made = add("collect", does, "account:collect")
    made.add_argument("--dry-run", action="store_true", help="say what is left where, and move nothing")
