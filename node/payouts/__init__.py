"""What a MONTH pays to whom, and how it is paid."""
