"""The text that people type, paste and read: its parsers, its checks and the output of commands."""
