"""Where records and chunks are stored: the local disk, MongoDB or an object store."""
