"""The data directory: its layout, settings and ownership."""
