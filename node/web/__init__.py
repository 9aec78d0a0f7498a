"""The web UI and the HTTP API: a separate process that makes the same daemon calls as the command line.

    browser, program ── loopback, Unix socket, onion ──→ middleware → auth → routes ── HOME/control ──→ daemon

To add a page, write a function in `pages/` (or a module there whose router `pages/routes.py` includes) and a template
in `pages/templates/` that extends `layout.html`. With `{% block live %}session node{% endblock %}` the page refreshes
on events of those kinds. Give an `id` to elements that should be moved, not replaced, by a refresh.

Every route there requires a login, and a POST must carry the CSRF token: put `{{ csrf }}` into each form. A route that
affects money or keys depends on `requires_totp`, as `auth.PAYS` does, and has a `code` field in its form. A
`CommandError`, such as an unresponsive daemon, becomes an error page with its message.

The content security policy forbids inline scripts and resources from other hosts. Scripts and styles are files in
`pages/static/` (served at `/static/`) and `playback/static/` (served at `/player/`).
"""
