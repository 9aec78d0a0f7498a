"""Blocks: their structure, validation, state transition and finality."""
