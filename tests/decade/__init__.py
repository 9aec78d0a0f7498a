"""The ten-year check: one owner's recordings in a growing network, restored after the owner's disk is lost."""
