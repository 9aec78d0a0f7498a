"""The clipboard of a shared desktop on X11, wlroots and the desktop portal."""
