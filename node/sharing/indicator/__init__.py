"""The owner's on-screen controls during a shared session: an indicator, notifications and a hotkey."""

from node.sharing.indicator.owner_desktop import OwnerDesktop
from node.sharing.indicator.view import Decision, DesktopView, GuestView, Question

__all__ = ["Decision", "DesktopView", "GuestView", "OwnerDesktop", "Question"]
