"""A virtual desktop with one application and nothing else."""
