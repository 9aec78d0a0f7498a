"""The generators of the reference pages. `./lucid docs` runs them."""
