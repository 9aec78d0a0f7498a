"""The pages that list, search, export and delete sessions. Their templates are in node/web/pages."""
