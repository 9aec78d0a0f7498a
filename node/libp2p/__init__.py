"""A swarm that uses libp2p's wire protocols (Noise, yamux and multistream-select) over any transport."""
