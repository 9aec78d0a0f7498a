"""Converts a stream to sealed (compressed, encrypted and hashed) chunks, and back."""
