"""The data directory: its layout, its settings and its disks."""
