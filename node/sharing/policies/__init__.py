"""Policies that limit what guests can do: their files and their evaluation."""
