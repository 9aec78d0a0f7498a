"""The delivery of recordings from workstations to an archive, through a directory or a bucket that both can reach."""
