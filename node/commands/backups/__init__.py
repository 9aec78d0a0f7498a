"""The `backup` command and its subcommands."""
