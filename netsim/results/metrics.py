"""The key metrics of a simulation as people read them: with a title and a unit."""

from typing import NamedTuple


class Metric(NamedTuple):
    """A metric's title and unit, and the factor that converts its value in result.json to that unit."""

    title: str
    unit: str
    factor: float = 1.0

    def format(self, value: float) -> str:
        """Format a value from result.json without its unit."""
        scaled = value * self.factor
        return f"{scaled:,.0f}" if abs(scaled) >= 1_000 else f"{scaled:.4g}"
