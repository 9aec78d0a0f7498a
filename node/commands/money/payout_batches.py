"""How the `payout` commands pass a batch on."""

from typing import Final

from consensus.records import pack
from node.control.client import ask, memory_file
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.payouts.batches.batch import BatchFile
from node.payouts.batches.batch_files import save_batch
from node.payouts.calls import PASS_BATCH, StoredBatch
from node.payouts.multisig.signing_rule import SigningRule
from node.text.console import Console

BATCH_HELP: Final = "the batch file (default: the next batch that was distributed to this node)"
SHOWN: Final = 40


def store_batch(
    name: str | None, file: BatchFile, home: Home, console: Console, rule: SigningRule | None = None
) -> str:
    """Save a payment batch to the named file, or distribute it to the signers if none was named. Return its path."""
    if name is None:
        return str(distribute_batch(file, home, console)["file"])
    save_batch(name, file, rule or SigningRule())
    return name


def distribute_batch(file: BatchFile, home: Home, console: Console) -> StoredBatch:
    """Distribute a payment batch to the signers' nodes through the daemon, and print which of them received it."""
    progress = console.progress("Distributing")
    with memory_file(pack(file)) as fd:
        show_progress = lambda update: progress.show(f"Sent to {update['done']} of {update['of']} nodes")  # noqa: E731
        result = ask(home.path, PASS_BATCH, fd=fd, progress=show_progress)
    progress.end()
    problems = [node for node in result["nodes"] if node["problem"] is not None]
    console.say(f"Sent to {len(result['nodes']) - len(problems)} of {len(result['nodes'])} participating nodes.")
    for problem in problems:
        console.say(f"  node {PeerNames(home.names).title(problem['node'])}: {problem['problem']}")
    if not result["nodes"]:
        console.say(
            "  No other signer's node is known: list them as partners under [payouts] in config.toml, "
            "or send the file yourself."
        )
    return result
