"""The `share` action: records a desktop and serves it to guests."""
