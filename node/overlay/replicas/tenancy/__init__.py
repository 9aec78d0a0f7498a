"""Whose data a storage node accepts and keeps."""
