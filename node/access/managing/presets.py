"""What a new device gets, depending on whose it is."""

from enum import StrEnum

from node.access.devices import DesktopChoice, DeviceDesktop
from node.sharing.connections.guest_rights import Level
from node.virtual_desktops.sandbox.contents import DesktopNetwork
from pipeline.proofs.policy import Policy
from pipeline.proofs.rights import CONTROL, Right


class DeviceUser(StrEnum):
    """Whose a device is."""

    OWNER = "owner"
    GUEST = "guest"


def usual_rights(user: DeviceUser | None, policy: Policy | None, level: Level | None = None) -> frozenset[Right]:
    """Return the rights of a level, or else those that suit the user, as far as the policy allows them."""
    by_user = {DeviceUser.OWNER: Level.FULL.rights, DeviceUser.GUEST: CONTROL | {Right.PASTE}, None: CONTROL}
    rights = level.rights if level else by_user[user]
    return frozenset(right for right in rights if policy is None or right in policy.rights)


def is_usually_sandboxed(user: DeviceUser | None, desktop: DeviceDesktop) -> bool:
    """Return whether a desktop gets a sandbox by default. In one, an owner could not look after the machine."""
    if desktop.account:
        return False
    is_restricted = desktop.application or desktop.storage_bytes is not None or desktop.network != DesktopNetwork.HOST
    return user is not DeviceUser.OWNER or bool(is_restricted) or desktop.choice is DesktopChoice.LOGIN
