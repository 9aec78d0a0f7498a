"""Peer connections that use libp2p's wire protocols (Noise, yamux and multistream-select) over any transport."""
