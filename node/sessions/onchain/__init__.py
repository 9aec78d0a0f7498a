"""Sessions on the chain: anchoring, storage claims, and the evidence that the chain provides."""
