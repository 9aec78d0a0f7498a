"""H.264 in fragmented MP4: writing, indexing and remuxing for players."""
