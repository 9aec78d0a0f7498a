"""The owner's session index: labels and other annotations, synchronised between devices and restorable after a loss."""
