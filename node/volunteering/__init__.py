"""The owners whose replicas a volunteer stores: listing and limiting them, and explaining refusals."""
