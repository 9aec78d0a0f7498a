"""The guest's side of a shared desktop."""
