"""The network specification: the signed network file, a node's membership, and the derived consensus rules."""
