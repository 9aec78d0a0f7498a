"""What the owner sees on their own desktop during a shared session: an indicator, notifications and a hotkey."""

from node.sharing.indicator.owner_desktop import OwnerDesktop
from node.sharing.indicator.view import Decision, DesktopView, GuestView, Question

__all__ = ["Decision", "DesktopView", "GuestView", "OwnerDesktop", "Question"]
