"""The presentation of results: live progress, HTML reports, statistics over seeds and comparisons."""
