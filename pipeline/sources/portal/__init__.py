"""Capture through the desktop portal and PipeWire, as GNOME and KDE Plasma require on Wayland."""
