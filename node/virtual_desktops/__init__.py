"""Virtual desktops: a fresh X display on which a guest works, instead of the owner's screen.

    x_server.py    starts the empty display
    desktop.py     starts a desktop's session, in a sandbox where the system allows one
    workspace/     the usual session: a window manager, a panel and a terminal
    application/   the session of a desktop with one application and nothing else
    sandbox/       what the session's programs can reach
    processes.py, restarts.py, resizing.py   end its programs, start a failed session again, and follow a guest's window
    windows.py     lists its windows, and keeps them on the screen

`share` runs one for a single session. Unattended access keeps one for each device (node/access/desktops).
"""
