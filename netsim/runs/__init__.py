"""Running simulations: one in this process, or many in child processes, on this computer or on a Dask cluster."""
