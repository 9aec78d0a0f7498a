"""The guests who can return with a grant, which are listed beside the devices."""

from typing import TypedDict

from node.exits import NotFoundError, explain_os_errors
from node.home.data_directory import Home
from node.sharing.reconnecting.agreements import Agreements, list_grants
from pipeline.clock import wall_ms
from pipeline.proofs.manifest import Role


class GrantRow(TypedDict):
    """A grant to join this machine's shared sessions without an invitation."""

    agreement: str
    number: int
    """Its number for `grants --revoke`."""
    guest: str
    watches: bool
    until: int


def given_grants(home: Home) -> list[GrantRow]:
    """Return the valid grants that this node has given. Raises UnavailableError."""
    return [
        GrantRow(
            agreement=grant.agreement.name.hex(),
            number=number,
            guest=grant.agreement.guest.hex(),
            watches=grant.agreement.role is Role.OBSERVER,
            until=grant.agreement.until,
        )
        for number, grant in enumerate(list_grants(Agreements(home.agreements), wall_ms()), 1)
        if not grant.key
    ]


def revoke_given_grant(home: Home, agreement: str) -> str:
    """Revoke a grant by its ID, which unlike its number never changes, and return its guest. Raises CommandError."""
    agreements = Agreements(home.agreements)
    for grant in agreements.list_valid(wall_ms()):
        if grant.agreement.name.hex() == agreement:
            with explain_os_errors("the grant cannot be revoked"):
                agreements.end(grant)
            return grant.agreement.guest.hex()
    raise NotFoundError("this grant has already expired or been revoked")
