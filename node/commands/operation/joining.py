"""What the commands that join a network share: `init`, `network join` and `network move`."""
