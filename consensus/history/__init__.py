"""Chain history: storage, finality proofs and synchronisation."""
