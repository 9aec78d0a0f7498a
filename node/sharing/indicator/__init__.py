"""What the owner sees during a shared session: an indicator, notifications, a hotkey and guests' pointers."""

from node.sharing.indicator.owner_desktop import OwnerDesktop
from node.sharing.indicator.view import Decision, DesktopView, GuestView, Question

__all__ = ["Decision", "DesktopView", "GuestView", "OwnerDesktop", "Question"]
