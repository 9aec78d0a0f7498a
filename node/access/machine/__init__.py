"""What unattended access needs of the machine: desktops that start, and no sleep."""
