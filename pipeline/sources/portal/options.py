"""What a recording asks the desktop portal for."""
