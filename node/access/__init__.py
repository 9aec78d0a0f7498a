"""Unattended access: devices that may open this machine's desktop at any time, through a permanent onion address.

    device ══ tor ══ listener ── gateway: signs in, then relays ══ visit process: `share`, for one sealed session
                         └────── desktop process: one device's virtual desktop, which outlives its visits

The listener waits for months, so it leaves recording and displays to its children. The owner's actions change
files, and then ask the listener to apply them.

    listening/   the listener, its address and the sign-in      managing/   the owner's actions and overview
    visiting/    a visit, in the listener and in its process    machine/    checks of the machine, and no sleep
    desktops/    the desktop that a device gets

The modules beside them serve several of these: the device list, the reports, and the messages between the processes.
"""
