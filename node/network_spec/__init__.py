"""What a network prescribes: its file, what joined it, and the rules that follow."""
