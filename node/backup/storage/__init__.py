"""What is stored at a destination, and how it is read: snapshots, pieces, chunks, vaults and locks."""
