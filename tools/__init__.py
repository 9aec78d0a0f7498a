"""What maintainers run: the tasks of `./lucid`, the generators of the manual and the translations, and two checks."""
