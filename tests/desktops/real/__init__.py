"""Real desktops without a screen, a GPU or systemd, in a Debian 13 root. Lucid itself runs outside the root."""
