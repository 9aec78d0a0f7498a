"""The frames, host messages and limits of replication."""
