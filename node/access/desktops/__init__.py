"""The desktop that a device gets: the logged-in one, or a virtual one (node.virtual_desktops) in its own process."""
