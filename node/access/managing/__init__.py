"""What the owner chooses and changes about those who may return."""
