"""The execution layer: runs each block's payload (an Ethereum block) on an EVM that is frozen at the Prague fork."""
