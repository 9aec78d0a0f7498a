"""The work that a backup takes over from the previous run, so that a run with nothing new is cheap."""
