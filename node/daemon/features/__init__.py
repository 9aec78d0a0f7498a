"""The wiring of each feature: its components, calls and background tasks."""
