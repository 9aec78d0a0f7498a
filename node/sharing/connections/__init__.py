"""The host's side of each guest's connection: admission, rights, messages and frames."""
