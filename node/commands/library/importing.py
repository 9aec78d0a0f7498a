"""The `import` command: add someone's playable bundle to the library."""

import argparse

from node.commands.library.bundle_files import progress_lines
from node.commands.options import CommandParser, logged
from node.exits import DONE
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.sessions.local_fallback import NodeCaller
from node.text.console import Console, shell_word
from pipeline.proofs.fingerprint import fingerprint

_OUTCOMES = {
    "added": "Imported session {}.",
    "updated": "Session {} was in the library already. It got the parts and proofs that it lacked.",
    "unchanged": "Session {} is in the library already. Nothing was changed.",
}


def run_import(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Import a bundle. Exit with 1 if it is damaged, or conflicts with the library."""
    from node.proofs.importing import ImportRequest, import_bundle  # too slow to import for `--help`
    from node.wallet.passphrases import read_other_passphrase

    def passphrase() -> bytes:
        return read_other_passphrase(args.playable_passphrase_file, "the file", "--playable-passphrase-file").encode()

    request = ImportRequest(args.file, passphrase, args.network)
    with progress_lines(console) as progress:
        intake = import_bundle(NodeCaller(home, args.passphrase_file), request, progress=progress)
    session, recorder = intake.session.hex(), intake.recorder.hex()
    console.log_sessions([session])
    console.say(_OUTCOMES[intake.outcome].format(session[:12]))
    console.say(f"  recorded by  {PeerNames(home.names).title(recorder)}")
    console.say(f"  fingerprint  {fingerprint(intake.recorder)}")
    if not PeerNames(home.names).get(recorder):
        console.say(
            f"Compare the fingerprint with its owner's, then run `lucid-node name {shell_word(recorder)} NAME`."
        )
    if intake.anchored == "unchecked":
        console.warn("its anchors are kept, but not checked: import it again with --network FILE, its network's file")
    for damage in intake.damage:
        console.warn(f"its recorder reported damage, so `verify` will fail: {damage}")
    console.result({**intake._asdict(), "fingerprint": fingerprint(intake.recorder)})
    return DONE


def define_import(parser: CommandParser) -> None:
    """Define `lucid-node import`."""
    parser.describe(
        logged(run_import),
        "Verifies a playable bundle that another node exported, and adds its recording to your library, with its "
        "anchors and timestamps. Importing it again changes nothing. Exits with 1 if the file is damaged, or "
        "conflicts with the library.",
        examples=["lucid-node import monday.tar"],
    )
    parser.add_argument("file", metavar="FILE", help="a bundle, an auditor's page or an exhibit")
    parser.add_argument(
        "--playable-passphrase-file",
        metavar="FILE",
        help="read the bundle's passphrase, if it has one, from this file (default: prompt)",
    )
    parser.add_argument("--network", metavar="FILE", help="check the anchors against this network file, and keep it")
