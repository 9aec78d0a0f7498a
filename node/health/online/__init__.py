"""The online check of `doctor --online` and the web UI: the only diagnosis that tries the Tor network itself."""
