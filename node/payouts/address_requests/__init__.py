"""Recipients' requests for a payout address and a fee share."""
