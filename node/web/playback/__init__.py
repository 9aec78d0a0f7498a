"""Playback of recordings in the browser."""
