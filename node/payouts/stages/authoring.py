"""The actions of a network's author: setting up payouts, adding a stage to them, and suggesting TRON nodes."""

import shutil
from collections.abc import Callable, Sequence
from pathlib import Path

from consensus.records import unpack
from node.control.client import ask
from node.exits import CheckFailedError
from node.files.output_files import output
from node.home.data_directory import Home
from node.joining.revisions import install_revision, write_revision
from node.network_spec.membership import joined_network, load
from node.network_spec.network_file import NetworkTerms, PayingTerms, payouts_of
from node.network_spec.payout_config import Payouts
from node.network_spec.stage_revisions import check_suggestion, with_payouts, with_suggested_nodes
from node.payouts.calls import FOUND_PAYOUTS, FoundPayoutsArguments
from node.payouts.stages.stage_calls import ADD_STAGE, StageArguments
from node.wallet.passphrases import unlock
from pipeline.clock import wall_ms


def terms_to_set_up(home: Home, passphrase_file: str | None) -> NetworkTerms:
    """Return the joined network's terms. Raises CheckFailedError unless this node can add payouts to them."""
    home.check()
    terms = joined_network(home)
    if terms is None or terms.genesis.author != unlock(home, passphrase_file).identity.public:
        raise CheckFailedError("only the network's author can set up payouts, and this node is not the author")
    if payouts_of(terms) is not None:
        raise CheckFailedError(
            "payouts are already set up for this network: `lucid-node network show FILE` lists the accounts"
        )
    return terms


def set_up_payouts(
    home: Home,
    terms: NetworkTerms,
    request: FoundPayoutsArguments,
    progress: Callable[[str], None],
    reference_fee: int = 0,
    tron_nodes: Sequence[str] = (),
) -> PayingTerms:
    """Create the treasury and the routers on TRON, and return the unsigned revision that names them."""
    created = ask(home.path, FOUND_PAYOUTS, request, progress=lambda update: progress(update["doing"]))
    payouts = unpack(Payouts, bytes.fromhex(created["payouts"]))
    return with_payouts(terms, payouts, wall_ms(), reference_fee, tron_nodes)


def suggest_nodes(
    home: Home, tron_nodes: Sequence[str], out: Path | None, passphrase_file: str | None
) -> tuple[Path, NetworkTerms]:
    """Sign and install a revision that suggests these TRON nodes, or none. Return the members' copy and its terms.

    Raises CommandError.
    """
    home.check()
    terms = joined_network(home)
    identity = unlock(home, passphrase_file).identity
    if terms is None or terms.genesis.author != identity.public:
        raise CheckFailedError("only the network's author can suggest TRON nodes, and this node is not the author")
    if not isinstance(terms, PayingTerms):
        raise CheckFailedError("this network has no payouts yet: see `lucid-node payout setup --help`")
    check_suggestion(terms, tron_nodes)
    later = with_suggested_nodes(terms, tron_nodes, wall_ms())
    out = out or Path(f"{terms.genesis.name}-{later.sequence}.network")
    install_revision(home, write_revision(later, out, lambda: identity), str(out))
    return out, later


def add_stage(home: Home, change: StageArguments, out: Path, progress: Callable[[str], None]) -> NetworkTerms:
    """Have the daemon make a reviewed change, write the revised network file for the members, and return its terms."""
    with output(out, mode=0o644) as file:  # opened first, so that a wrong name costs nothing
        ask(home.path, ADD_STAGE, change, progress=lambda update: progress(update["doing"]))
        with home.network.open("rb") as installed:
            shutil.copyfileobj(installed, file)
    return load(out)[1]
