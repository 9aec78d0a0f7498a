"""The lifecycle of a session on a node: recording, replication, anchoring, deletion and restore."""
