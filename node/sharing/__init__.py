"""Somebody else at this desktop: who may come, what he sees, and what he may do."""
