"""The daemon: wires the features together and runs them."""
