"""What a guest sees on a virtual desktop: the window manager, the panel, the terminal, or why they did not start."""
