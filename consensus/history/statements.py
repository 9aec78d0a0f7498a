"""What a finality proof does and does not prove. The test vectors and `--json` fix these texts."""

from enum import Enum


class Statement(str):
    """A claim's text. It keeps the claim and its numbers, so that it can be reworded without being parsed."""

    __slots__ = ("claim", "numbers")
    claim: "FinalityClaim"
    numbers: tuple[int, ...]


class FinalityClaim(Enum):
    """A kind of statement."""

    FROM_GENESIS = "a history in which the genesis Server and its successors were honest contains this anchor"
    FROM_FOUNDERS = "that the final chain contains this anchor, unless its voters signed a second history"
    TRUSTED_HISTORY = "the history of the checkpoint of HOUR {} that is trusted contains this anchor"
    FROM_CHECKPOINT = (
        "a history in which the voters of the checkpoint of HOUR {} and their successors were honest "
        "contains this anchor"
    )
    HAND_OVERS = "hand-overs from the voters of the trust point to those who voted: {}"
    FINAL = "the checkpoint of HOUR {} is final: {} and {} of {} voters agreed"
    HEADERS = "headers from the block of slot {} to that checkpoint: {}"
    TWO_THIRDS = "over two thirds of all voters agreed each time, and so of the active, whoever they were"
    HEADER_ALONE = "what the block carries: its header alone was looked at"
    KEYS_ERASED = "that era keys were erased: who holds those of a past quorum can make another history"
    ACTIVE_VOTERS = "who of the voters was active, or expelled: at the least {} of all {} agreed"
    SERVER_DECIDES = "that the Server signed no second history: among fewer than seven voters its vote decides"

    def state(self, *numbers: int) -> Statement:
        """Return the statement with these numbers."""
        statement = Statement(self.value.format(*numbers))
        statement.claim, statement.numbers = self, numbers
        return statement
