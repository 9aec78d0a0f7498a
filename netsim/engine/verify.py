"""A signature cache that all simulated nodes share.

A record that reaches a thousand nodes would be verified a thousand times, at 60 µs each, with the same result. The
cache verifies each (key, signature, message) once. `--real-signatures` disables it.
"""

from typing import Final

from consensus.signing import verify_as_is

REMEMBERED_MAX: Final = 200_000
"""The cache size, about 60 MB. The oldest entry is evicted first."""


class CachedVerify:
    """A machine.Verify that caches its results, unless `real` is set."""

    __slots__ = ("checks", "limit", "real", "remembered", "reused")

    def __init__(self, *, real: bool = False, limit: int = REMEMBERED_MAX) -> None:
        self.real = real
        self.limit = limit
        self.remembered: dict[tuple[bytes, bytes, bytes], bool] = {}
        self.checks = 0
        self.reused = 0

    def __call__(self, public: bytes, signature: bytes, message: bytes) -> bool:
        """Return whether the signature is valid."""
        known = (public, signature, message)
        answer = self.remembered.get(known)
        if answer is not None:
            self.reused += 1
            return answer
        self.checks += 1
        answer = verify_as_is(public, signature, message)
        if not self.real:
            if len(self.remembered) >= self.limit:
                del self.remembered[next(iter(self.remembered))]
            self.remembered[known] = answer
        return answer
