"""A device's visit: the listener's side, the process that shares and records, and the reserves for a rescue."""
