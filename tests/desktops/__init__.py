"""Wayland desktops for tests: real ones in a Debian 13 root, and a fake GNOME that passes the same contract."""
