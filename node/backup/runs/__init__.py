"""Making a backup: what is new since the last one, its upload, and the snapshot."""
