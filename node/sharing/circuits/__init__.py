"""One guest connection over several Tor circuits: choosing the best, and leaving one that stalls."""
