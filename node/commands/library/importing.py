"""The `import` command: add someone's playable bundle to the library."""

import argparse
from dataclasses import asdict
from typing import TYPE_CHECKING

from node.commands.library.bundle_files import page_lines, progress_lines
from node.commands.options import CommandParser, logged
from node.exits import DONE, NO
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.sessions.local_fallback import NodeCaller
from node.text.console import Console, shell_word
from pipeline.proofs.fingerprint import fingerprint

if TYPE_CHECKING:
    from node.proofs.importing import ImportResult

_OUTCOMES = {
    "added": "Imported session {}.",
    "updated": "Session {} was in the library already. It got the parts and proofs that it lacked.",
    "unchanged": "Session {} is in the library already. Nothing was changed.",
}


def run_import(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Import a bundle. Exit with 1 if it is damaged, conflicts with the library, or is an exhibit that was changed."""
    from node.proofs.importing import ImportRequest, import_bundle  # too slow to import for `--help`
    from node.wallet.passphrases import other_passphrase

    def passphrase() -> bytes:
        return other_passphrase(args.playable_passphrase_file, "the file", "--playable-passphrase-file")

    request = ImportRequest(args.file, passphrase, args.network)
    with progress_lines(console) as progress:
        result = import_bundle(NodeCaller(home, args.passphrase_file), request, progress=progress)
    intake = result.intake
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
    _warn_of_other_files(args.file, result, console)
    console.result(
        {
            **intake._asdict(),
            "fingerprint": fingerprint(intake.recorder),
            "page": None if result.page is None else asdict(result.page),
            "exhibit": result.exhibit,
            "exhibit_faults": [asdict(fault) for fault in result.exhibit_faults],
        }
    )
    return NO if result.exhibit == "changed" else DONE


def _warn_of_other_files(name: str, result: "ImportResult", console: Console) -> None:
    """Report what came with the proof, and may show something else than the recording that was imported."""
    if result.exhibit == "changed":
        console.warn(f"NOT VALID: the exhibit {name} was changed. Only its proof was imported, which is intact.")
        for fault in result.exhibit_faults:
            console.warn(f"  {fault.part}: {fault.reason}")
        console.warn("  Do not rely on the exhibit's other files, and keep it as evidence.")
    elif result.exhibit == "not_compared":
        console.warn(
            f"NOT CHECKED: the exhibit in {name} is packed in another archive, so its video, trail and page of facts "
            "were not compared with its proof: unpack it, and import it again"
        )
    if result.page is not None and not result.page.is_released:
        for line in page_lines(result.page, has_bundle=False):
            console.warn(line)


def define_import(parser: CommandParser) -> None:
    """Define `lucid-node import`."""
    parser.describe(
        logged(run_import),
        "Verifies a playable bundle that another node exported, and adds its recording to your library, with its "
        "anchors and timestamps. Importing it again changes nothing. Exits with 1 if the file is damaged, or "
        "conflicts with the library.",
        "An exhibit's video, trail and page of facts are compared with its proof. If they differ, the true recording "
        "from the proof is imported, and the command names them and exits with 1. It warns of a web page that Lucid "
        "has not released.",
        examples=["lucid-node import monday.tar"],
    )
    parser.add_argument(
        "file", metavar="FILE", help="a bundle, an auditor's page, or an exhibit's ZIP file or directory"
    )
    parser.add_argument(
        "--playable-passphrase-file",
        metavar="FILE",
        help="read the bundle's passphrase, if it has one, from this file (default: prompt)",
    )
    parser.add_argument("--network", metavar="FILE", help="check the anchors against this network file, and keep it")
