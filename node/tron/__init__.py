"""The TRON client for payouts: the wire format, and the one process that connects to TRON nodes."""
