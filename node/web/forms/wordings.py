"""The errors that people can cause in a form: the names that the error's field has, and the page's text.

The error's values fill the text's placeholders.
"""

from collections.abc import Mapping
from typing import Final

from node.exits import ErrorId
from node.web.pages.i18n import translatable as _

WORDINGS: Final[Mapping[str, tuple[str, str]]] = {
    ErrorId.LOG_UNWRITABLE: (
        "",
        _("Nothing was done, because the administrative log cannot be written. Free some disk space."),
    ),
    # Signing in
    ErrorId.SIGN_IN_WRONG: ("", _("The name, passphrase or code is wrong. Each code works only once.")),
    ErrorId.TOTP_WRONG: ("code", _("This code is wrong or was already used. Enter the next code that your app shows.")),
    ErrorId.TOTP_SETUP_WRONG: (
        "new_code code",
        _("This code is wrong. Check the clock of your phone, and enter the code that the app shows now."),
    ),
    ErrorId.ACCOUNT_REQUIRED: ("", _("This needs an account with an authenticator app. Create one under Settings.")),
    ErrorId.RATE_LIMITED: ("", _("Too many attempts. Try again in {seconds} seconds.")),
    ErrorId.SCOPE_MISSING: ("", _("Your account is not allowed to do this. Ask an operator.")),
    ErrorId.WORKSTATIONS_LIMITED: ("", _("Your account can open only the recordings of its workstations.")),
    ErrorId.SELECTION_EXPIRED: ("", _("This selection has expired. Go back to the library, and select again.")),
    ErrorId.FORM_OUTDATED: ("", _("This form is out of date, so nothing was changed. Reload the page and try again.")),
    ErrorId.SIGN_IN_LINK_EXPIRED: (
        "",
        _("This sign-in link was already used or has expired. Open Lucid again, or ask for a new link."),
    ),
    ErrorId.WATCH_LINK_EXPIRED: ("", _("This link has expired or was revoked. Ask its sender for a new one.")),
    # Passphrases and names
    ErrorId.PASSPHRASES_DIFFER: ("passphrase", _("The two passphrases differ.")),  # both are typed anew
    ErrorId.PASSPHRASE_TOO_SHORT: ("passphrase", _("Use at least {count} characters.")),
    ErrorId.PASSPHRASE_REUSED: (
        "passphrase",
        _("This is the passphrase of your own keys. Choose another one to pass on."),
    ),
    ErrorId.CURRENT_PASSPHRASE_WRONG: ("current", _("This passphrase is wrong.")),
    ErrorId.PASSPHRASE_WRONG: ("vault passphrase", _("This passphrase is wrong.")),
    ErrorId.KEYRING_UNAVAILABLE: (
        "remember",
        _(
            "Your passphrase was not remembered, because the desktop's keyring is locked or missing. "
            "Continue without it, and try again later on the Keys page."
        ),
    ),
    ErrorId.KEY_EXPORT_INVALID: ("export", _("This file is not a key backup. Choose the file that you downloaded.")),
    ErrorId.KEY_EXPORT_MISMATCH: (
        "export",
        _("This file holds other keys. Download the backup again, and choose the new file."),
    ),
    ErrorId.NAME_INVALID: (
        "name",
        _("Use up to 32 characters: the letters a to z, digits, dots, hyphens and underscores."),
    ),
    ErrorId.NAME_TAKEN: ("new_name name", _("This name is taken. Choose another one.")),
    # Text
    ErrorId.TEXT_TOO_LONG: ("text reason label q", _("Use at most {count} characters.")),
    ErrorId.TEXT_EMPTY: ("text reason", _("Enter a text of up to {count} characters.")),
    ErrorId.TEXT_HAS_CONTROLS: ("text reason label", _("Remove the control characters from this text.")),
    ErrorId.REASON_NOT_ONE_LINE: ("reason", _("Use one line of at most {count} characters.")),
    ErrorId.NAME_NOT_ONE_LINE: ("new_name name", _("Use one line of at most {count} characters.")),
    ErrorId.DATES_REVERSED: ("to", _("The end is before the start.")),
    # Sessions
    ErrorId.SESSION_ELSEWHERE: ("", _("This session is on another of your devices. Open it there.")),
    ErrorId.IMPORT_DAMAGED: ("", _("This file was changed or damaged, so nothing was imported. Ask for it again.")),
    ErrorId.IMPORT_NOT_PLAYABLE: (
        "",
        _("This file has no whole recording that this computer can play. Ask for a playable export of the session."),
    ),
    ErrorId.IMPORT_PACKED: (
        "",
        _("Lucid cannot open this archive or e-mail. Unpack it or save its attachment, and import each file in it."),
    ),
    ErrorId.IMPORT_NO_PROOF: (
        "",
        _("This file contains no proof. Choose the tar file that came with a page, or the ZIP file of an exhibit."),
    ),
    ErrorId.IMPORT_NEWER: ("", _("This file has a newer format, so it was not checked. Upgrade Lucid to import it.")),
    ErrorId.IMPORT_CONFLICT: (
        "",
        _("The library has a different version of this session, so nothing was imported. Keep the file as evidence."),
    ),
    ErrorId.IMPORT_OWN: ("", _("This session was recorded on this computer, so it cannot be imported.")),
    ErrorId.SESSION_NOT_FOUND: (
        "",
        _("There is no such session. Check the link, or look for the session in the library."),
    ),
    ErrorId.SESSION_DELETED: ("", _("This session was deleted. Only its signed records remain.")),
    ErrorId.SESSION_ON_HOLD: ("", _("A session that is on legal hold cannot be deleted. Release the hold first.")),
    ErrorId.SESSION_RECORDING: ("", _("A session that is being recorded cannot be deleted. Stop it first.")),
    ErrorId.SESSION_NOT_CLOSED: ("", _("This is possible after the session has ended.")),
    ErrorId.SESSION_NOT_SEALED: ("", _("The video appears when the recording ends, or after five minutes.")),
    ErrorId.SESSION_NOT_VIDEO: ("", _("This session holds data, not video.")),
    # Recording, sharing and connecting
    ErrorId.MONITOR_NAME_MISSING: ("area_name", _("Enter the number of the monitor.")),
    ErrorId.WINDOW_NAME_MISSING: ("area_name", _("Enter a part of the window's title.")),
    ErrorId.AREA_MISSING: ("area_name", _("Choose a monitor or a window, or empty this field.")),
    ErrorId.FRESH_DESKTOP_REQUIRED: ("audit_files", _("This works only on a fresh desktop.")),
    ErrorId.ALREADY_RECORDING: ("", _("A recording is already running. Stop it first.")),
    ErrorId.GUEST_HAS_CONTROL: (
        "",
        _("A guest can use your keyboard or mouse, and could have sent this form. Revoke these permissions first."),
    ),
    ErrorId.INVITATION_INVALID: ("invitation", _("This is not a complete link or invitation. Copy all of it again.")),
    ErrorId.NETWORK_MISSING: ("invitation", _("Paste an invitation, or choose a network file.")),
    ErrorId.DURATION_INVALID: ("lasts longest", _("Enter a duration such as 90m, 12h or 30d.")),
    # Excerpts
    ErrorId.EXCERPT_BEYOND_END: ("", _("A span starts after the end of the recording, which lasts {length}.")),
    ErrorId.EXCERPT_ALL_WITHHELD: ("withhold", _("This leaves out everything. Include more, or leave out less.")),
    ErrorId.EXCERPT_TOO_SHORT: (
        "",
        _("Nothing is left of a span after rounding inwards. The nearest usable span is {start}-{end}."),
    ),
    ErrorId.EXCERPT_IMPOSSIBLE: (
        "",
        _("The signed records of this session cannot prove this excerpt. You can export the whole recording."),
    ),
    ErrorId.EXCERPT_TIME_OUTSIDE: ("", _("“{span}” lies outside the recording. Choose times within {recorded}.")),
    ErrorId.EXCERPT_TIME_NEEDS_DATE: ("", _("“{span}” occurs on several days. Add the date, as in {recorded}.")),
    ErrorId.EXCERPT_TIME_NEEDS_OFFSET: (
        "",
        _("The clocks changed near “{span}”. Write {before} as the zone of a time before that, and {after} after it."),
    ),
    # Payouts
    ErrorId.TRON_ADDRESS_INVALID: ("to", _("This is not a TRON address. Copy it again.")),
    ErrorId.ADDRESS_CHECKSUM: ("to", _("This address contains a typo: its checksum is wrong. Copy it again.")),
    # Settings and backups
    ErrorId.SETTINGS_CHANGED: (
        "",
        _("The settings were changed meanwhile, so nothing was saved. Check the values and try again."),
    ),
    ErrorId.INSIDE_DATA_DIRECTORY: ("to", _("This place is inside Lucid's own folder. Choose another disk.")),
    ErrorId.DIRECTORY_MISSING: ("to", _("This folder was not found. Connect its disk, or check the path.")),
    ErrorId.DIRECTORY_UNWRITABLE: (
        "to",
        _("Lucid may not write to this folder. Choose another one, or run this in a terminal: {command}"),
    ),
    ErrorId.DISK_READ_ONLY: (
        "to",
        _("This disk is read-only. Reconnect it, and if that does not help, repair it with your disk utility."),
    ),
    ErrorId.BACKUP_NOT_FOUND: (
        "to",
        _("There is no backup in this place. Connect its disk, or choose another folder."),
    ),
    ErrorId.BACKUP_UNREADABLE: (
        "to",
        _("Lucid may not read this folder. If it is your backup, run this in a terminal: {command}"),
    ),
    ErrorId.DISK_FULL: ("", _("The disk is full. Free some space, and try again.")),
}
