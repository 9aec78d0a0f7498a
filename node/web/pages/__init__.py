"""The pages of the web UI: one module per subject, with templates, translations and styles."""
