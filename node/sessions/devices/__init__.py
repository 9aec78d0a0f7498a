"""The owner's paired devices: whose changes count, whether they were heard, and the legal holds between them."""
