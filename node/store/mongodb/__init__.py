"""The Store engine for MongoDB."""
