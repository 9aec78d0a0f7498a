"""Live desktop sharing: who may connect, what guests see, and what they may do."""
