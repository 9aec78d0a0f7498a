"""Sessions that another node recorded, and that this library keeps like its own."""
