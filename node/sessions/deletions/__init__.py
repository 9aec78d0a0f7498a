"""Deletion of sessions, manually or by age, locally and on storage nodes."""
