"""The execution layer: runs block payloads on an EVM that is frozen at the Prague fork."""
