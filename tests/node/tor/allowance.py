"""A guard's limit on new circuits, with the public network's parameters."""


def lowest_allowance(times):
    """Return how many more circuits the guard would have accepted at the worst moment, given when each was created."""
    lowest = balance = 60
    for before, at in zip([times[0], *times], times, strict=False):
        balance = min(60, balance + 2 * (at - before)) - 1
        lowest = min(lowest, balance)
    return lowest
