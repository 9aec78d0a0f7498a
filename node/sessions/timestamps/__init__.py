"""RFC 3161 timestamps for sessions that no network anchors: requesting them, and storing the tokens."""
