"""The sandbox in which the programs of a virtual desktop run."""
