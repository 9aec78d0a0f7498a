"""gossipsub: meshes, peer scoring and deduplicated message forwarding."""
