"""What keeps visits possible when the machine needs repair, and safe when nobody watches them."""
