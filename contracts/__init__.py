"""The chain's genesis contracts: Solidity sources, and the artefacts that `node.chain.execution.genesis` reads."""
