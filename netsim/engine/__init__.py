"""The simulation engine: virtual time, links, clocks, faults, checks and replay files for any state machines."""
