"""Setting up a new node, which may join a network and share the keys of its owner's other devices."""

from dataclasses import dataclass
from typing import TYPE_CHECKING

from node.home.data_directory import Home
from node.joining.enrolment import FetchedNetwork, remember_invitation
from node.network_spec.membership import carrier_of, save_network_file
from node.wallet.new_home import creating_home
from node.wallet.vault import Secrets

if TYPE_CHECKING:
    from node.joining.pairing import OpenedOffer


@dataclass(frozen=True, slots=True)
class InitRequest:
    """The choices for a new node."""

    passphrase: bytes | None
    network: FetchedNetwork | None = None
    quota_gb: int | None = None
    """The disk space for the node's own chunks, and the same amount for those of other nodes."""
    pairing: "OpenedOffer | None" = None


def quota_settings(quota_gb: int | None) -> dict[str, int]:
    """Return the settings for the quota of an `InitRequest`."""
    return {} if quota_gb is None else {"quota_gb": quota_gb, "replicas_gb": quota_gb}


def init_node(home: Home, request: InitRequest) -> Secrets:
    """Create a data directory and return its keys. An existing one is never overwritten. Raises CommandError."""
    network, pairing = request.network, request.pairing
    secrets = Secrets.generate() if pairing is None else pairing.secrets()
    with creating_home(home, secrets, request.passphrase, quota_settings(request.quota_gb)):
        if network is not None:
            carrier_of(home, network.terms)
            save_network_file(home, network.text, first=not home.network.exists())
            remember_invitation(home, network)
        if pairing is not None:
            pairing.introduce(home, secrets)
    return secrets
