"""Text for CSV files that people open in a spreadsheet."""

import re


def defuse_formulas(cell: str) -> str:
    """Return a text that a spreadsheet does not run as a formula, even if it splits cells at semicolons or tabs."""
    return re.sub(r"(^|[;\t\r\n])(?=[\s\"]*[-=+@\uff1d\uff0b\uff0d\uff20])", r"\1'", cell)
