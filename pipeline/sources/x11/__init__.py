"""X displays: their monitors, windows and pictures, and the redaction of windows."""
