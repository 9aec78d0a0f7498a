"""How the virtual desktops of devices are started, kept and ended."""
