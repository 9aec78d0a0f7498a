"""The conventions of Ethereum that both the network's chain and TRON use: account keys and the contract ABI."""
