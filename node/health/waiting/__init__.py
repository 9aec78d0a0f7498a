"""The list of what waits for the node's owner, derived from the state of each process among several people."""
