"""The commands for keys, backups and storage."""
