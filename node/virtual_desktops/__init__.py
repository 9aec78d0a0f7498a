"""Virtual desktops: a fresh X display on which a guest works, instead of the owner's screen.

    x_server.py    starts the empty display
    desktop.py     starts a desktop's session
    workspace/     the usual session: a window manager, a panel and a terminal
    application/   the session of a desktop with one application and nothing else
    sandbox/       the enclosure in which its servers and programs run, and what they can reach
    processes.py, restarts.py, resizing.py   end its programs, start a failed session again, and follow a guest's window
    overfull.py    ends a session that fills the disk
    windows.py     lists its windows, and keeps them on the screen

`share` runs one for a single session. Unattended access keeps one for each device (node/access/desktops).
"""
