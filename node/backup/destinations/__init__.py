"""What a backup destination holds: its marker, locks, vaults, snapshots and chunks."""
