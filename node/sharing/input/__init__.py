"""Injects guests' keyboard and mouse input on X11, wlroots and the desktop portal."""
