"""The manual that comes with the product: where it is, and which section explains what."""
