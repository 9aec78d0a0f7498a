"""The listener: it publishes the permanent address, signs devices in and hands them to their visits."""
