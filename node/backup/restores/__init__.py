"""What surrounds a restore: choosing a backup, trials, and adding sessions to an existing library."""
