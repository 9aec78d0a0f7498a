"""Reading backups back: what to read next, the stored results, and repair."""
