"""Object storage for backups and offloaded chunks: a directory or an S3 bucket."""
