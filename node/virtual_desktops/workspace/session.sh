# shellcheck shell=sh
# The session of a virtual desktop. A sandbox or another account cannot read Lucid's files, so this script and the
# settings arrive as arguments: MANAGER COMMAND [FILE CONTENTS]...
exec 2>&1
manager=$1
export LUCID_START="$2" LUCID_WORKSPACE=
shift 2

write_settings() {
    LUCID_WORKSPACE=$(mktemp -d -p "${XDG_RUNTIME_DIR:-/tmp}" || mktemp -d) || return
    trap 'rm -rf "$LUCID_WORKSPACE"' EXIT
    trap 'exit 143' TERM # dash skips the EXIT trap when a signal kills it
    while [ $# -gt 0 ]; do
        printf %s "$2" | sed "s|@SETTINGS@|$LUCID_WORKSPACE|" >"$LUCID_WORKSPACE/$1" || return
        shift 2
    done
}

# On a full disk the window manager runs with its own settings.
if [ -n "$manager" ] && write_settings "$@" && [ ! -e "${XDG_CONFIG_HOME:-$HOME/.config}/openbox/rc.xml" ]; then
    set -- --config-file "$LUCID_WORKSPACE/openbox.xml"
else
    set --
fi
# shellcheck disable=SC2016
panel='[ -s "$LUCID_WORKSPACE/tint2rc" ] && tint2 -c "$LUCID_WORKSPACE/tint2rc" >/dev/null 2>&1 &'

# Restarting here keeps the other programs open. If the supervisor is killed, only the parent's end stops the loop.
while kill -0 "$PPID" 2>/dev/null; do
    IFS=. read -r started _ </proc/uptime
    # Windows created while a window manager is starting are never shown.
    case $manager in
        "") sh -c "$LUCID_START" ;;
        openbox) openbox "$@" --startup "sh -c '$panel eval \"\$LUCID_START\"'" ;;
        *) (sleep 2; eval "$panel $LUCID_START") & "$manager" ;;
    esac
    status=$?
    IFS=. read -r ended _ </proc/uptime
    # A failed start is left to Lucid. A client takes two minutes to give up on a server that does not answer, and a
    # terminal hides the status of its program.
    [ $status -ne 0 ] && [ $((ended - started)) -lt 180 ] && exit $status
    [ -z "$manager" ] && [ $((ended - started)) -lt 10 ] && exit 0
    panel=
    sleep 1
done
