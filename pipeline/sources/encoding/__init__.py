"""Turns pictures into H.264 frames and lossless tiles."""
