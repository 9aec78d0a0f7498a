"""The network that a home has joined: its file, checked whenever it is read."""

from pathlib import Path

from consensus.encoding import MalformedError
from consensus.ids import NO_NETWORK, Network
from node.config import Home
from node.exits import UnavailableError, UsageError
from node.input_files import contents
from node.network_spec.network_file import FILE_CHARACTERS_MAX, Carrier, NetworkTerms, open_terms, payouts_of, read_file
from node.network_spec.payout_config import LedgerMode, ledger_mode
from node.settings import AUTO
from node.value_parsers import decoded
from pipeline import durable
from pipeline.proofs.manifest import Signed


def load(file: Path) -> tuple[Signed, NetworkTerms]:
    """A network file, its signature and bounds checked; raises Unavailable, or Usage for what is none."""
    return loaded(contents(file, 4 * FILE_CHARACTERS_MAX, "network file"), str(file))


def loaded(data: bytes, file: str) -> tuple[Signed, NetworkTerms]:
    """The same of a file's bytes."""
    try:
        signed = read_file(decoded(data))
        return signed, open_terms(signed)
    except (MalformedError, ValueError) as error:
        raise UsageError(
            f"{file} is no network file that can be trusted ({error}): get it again from who made it"
        ) from error


def joined(home: Home) -> NetworkTerms | None:
    """The terms of the network that the home has joined, None for a home without one; raises Unavailable, Usage."""
    return load(home.network)[1] if home.network.exists() else None


def network_of(home: Home) -> Network:
    """The id under which this home signs and seals."""
    terms = joined(home)
    return NO_NETWORK if terms is None else terms.network


def ledger_of(home: Home) -> LedgerMode:
    """What payouts to this home are worth."""
    terms = joined(home)
    return ledger_mode(None if terms is None else payouts_of(terms))


def carrier_of(home: Home, terms: NetworkTerms) -> Carrier:
    """What carries this node's bytes; raises Usage for a setting that the network does not allow, Unavailable for the disk."""
    home.check_sockets()
    wanted = home.config().transport
    carrier = terms.genesis.carrier
    if wanted not in {AUTO, carrier.name.lower()}:
        raise UsageError(
            f"network.transport is {wanted} and the network {terms.genesis.name} uses {carrier.name.lower()}: "
            f"take the line out of {home.settings}"
        )
    return carrier


def keep(home: Home, text: str, *, first: bool) -> None:
    """Put the home's network file in place, whole and durable; raises Usage where the first is not, Unavailable."""
    try:
        if first:
            durable.create(home.network, text.encode(), 0o644)
        else:
            durable.replace(home.network, text.encode(), 0o644)
    except FileExistsError:
        raise UsageError(f"{home.path} has joined a network already; nothing was changed") from None
    except OSError as error:
        raise UnavailableError(f"{home.network} cannot be written: {error.strerror}") from error
