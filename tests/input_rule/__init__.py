"""The viewer against the host in virtual time, with random input and random causes of delay and loss."""
