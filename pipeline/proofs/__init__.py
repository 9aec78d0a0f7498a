"""A session's signed records, and the proof bundle that lets others verify it."""
