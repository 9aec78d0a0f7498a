"""The pages under /settings: config.toml, backups, alerts, accounts, API tokens and network membership.

Each form is validated before its TOTP code is checked, because the check uses the code up. A refused form is shown
again with its error and its values, except secrets. The templates are `pages/templates/settings*.html`.
"""
