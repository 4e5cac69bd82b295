# The container's side of file sync, for BusyBox's sh. BusyBox and the writable folder "run" lie beside this file.
#
#   init COMMAND...      PID 1: passes signals on to COMMAND, reaps zombies, and exits with COMMAND's code.
#   run PID COMMAND...   Started by init: runs COMMAND, and runs it again after a sync.
#   apply BYTES          Started by "sextant dev": installs the files of a tar archive on standard input.
#   eval COMMANDS        Started to copy what a command or the application has written to the project's folder.
#
# Applets are called through "$box", as only some builds of the shell find them by name.

box=${0%/*}/busybox
state=${0%/*}/run
# In hundredths of a second. A version that exits within the first of these times after a sync is rolled back. One that
# has outlived the second, or listens on a port, is the version that a later one is rolled back to.
PROBATION=1000
PROVEN=200
STOP_GRACE=$((${SEXTANT_STOP_SECONDS:-1} * 100))
KILL_WAIT=100

read_clock() {
    read -r now _ </proc/uptime
    now=$((${now%.*} * 100 + 1${now#*.} - 100))
}

# Succeeds if the last sync was less than $1 ago.
synced_within() {
    [ -s "$state/synced" ] && read -r synced <"$state/synced" && read_clock && [ $((now - synced)) -lt "$1" ]
}

# Sets "program" to the path of $1, as the runtime would. The shell itself may prefer an applet of that name.
find_program() {
    program=$1
    case $program in */*) return 0 ;; esac
    rest=$PATH:
    while [ -n "$rest" ]; do
        folder=${rest%%:*} rest=${rest#*:}
        program=${folder:-.}/$1
        [ -f "$program" ] && [ -x "$program" ] && return 0
    done
    return 1
}

# Replaces this shell by a command with the environment of the process $1. A shell drops variables such as "a.b".
exec_with_environment() {
    environment=/proc/$1/environ
    shift
    while IFS= read -r -d '' variable; do
        set -- "$variable" "$@"
    done <"$environment"
    exec "$box" setsid "$box" env -i -- "$@"
}

forward() {
    is_interrupted=1
    case $1 in TERM | INT | QUIT) : >"$state/stopping" ;; esac
    if [ -s "$state/pid" ] && read -r pid <"$state/pid"; then
        kill "-$1" "$pid" 2>/dev/null
    elif [ -e "$state/stopping" ]; then
        exit 143
    fi
}

can_supervise() {
    read -r -d '' _ </proc/$$/environ && "$box" setsid "$box" env -i "$box" usleep 0 && "$box" mkfifo -m 600 "$state/exit"
}

# Leads each PORT of the loopback to SERVICE:TARGET, for the words PORT:SERVICE:TARGET in $SEXTANT_LOCALHOST.
start_relays() {
    for relay in $SEXTANT_LOCALHOST; do
        service=${relay#*:}
        for address in 127.0.0.1 $("$box" grep -qs '^0*1 ' /proc/net/if_inet6 && echo ::1); do
            "$box" setsid "$box" setsid "$box" nc -ll -p "${relay%%:*}" "$address" \
                -e "$box" nc "${service%:*}" "${service#*:}" </dev/null
        done
    done
}

# Once the program listens at $SEXTANT_PORT, and only on the loopback, relays that port of $SEXTANT_POD_IP to it.
relay_own_port() {
    port=$("$box" printf %04X "$SEXTANT_PORT")
    until sockets=$("$box" grep -hs ":$port 0*:0000 0A" /proc/net/tcp /proc/net/tcp6) || [ -n "$sockets" ]; do
        "$box" usleep 200000
    done
    case $sockets in
    *"0100007F:$port"*) address=127.0.0.1 ;;
    *"01000000:$port"*) address=::1 ;;
    *) exec "$box" sleep 999d ;; # "run" kills this process id, which must not go to another
    esac
    exec "$box" nc -ll -p "$SEXTANT_PORT" "$SEXTANT_POD_IP" -e "$box" nc "$address" "$SEXTANT_PORT"
}

init() {
    if ! find_program "$1"; then
        echo "exec: \"$1\": executable file not found in \$PATH" >&2
        exit 127
    fi
    shift
    # A restarted container may have the files of its last run.
    [ ! -p "$state/exit" ] || "$box" rm -f "$state/exit" "$state/pid" "$state/stopping" "$state/synced" "$state"/restart.*
    [ -z "$SEXTANT_SOURCES" ] || [ -e "$state/settled" ] || settle_image
    for signal in HUP INT QUIT ABRT TERM USR1 USR2 ALRM WINCH PWR; do
        trap "forward $signal" "$signal"
    done
    start_relays
    # Where something is lacking, the command runs by itself. A sync then fails, and the image is rebuilt.
    can_supervise 2>/dev/null || exec "$program" "$@"
    # A job started with "&" would ignore SIGINT and SIGQUIT for good. The second setsid forks without that effect,
    # and the job that is waited for here only relays the exit code.
    (read -r code <"$state/exit"; exit "${code:-137}") &
    relay=$!
    "$box" setsid "$box" setsid "$box" sh "$0" run $$ "$program" "$@"
    is_interrupted=1
    while [ -n "$is_interrupted" ]; do
        is_interrupted=
        wait "$relay"
        code=$?
    done
    exit "$code"
}

# Waits until the process group $1 has ended, and kills what is left of it after the grace period.
await_group() {
    read_clock
    deadline=$((now + STOP_GRACE))
    while kill -0 "-$1" 2>/dev/null; do
        read_clock
        [ "$now" -lt "$deadline" ] || kill -KILL "-$1" 2>/dev/null
        [ "$now" -lt $((deadline + KILL_WAIT)) ] || break
        "$box" usleep 3000
    done
}

run() {
    # The shell's own "Terminated" and "Killed" are not the application's output.
    exec 3>"$state/exit" 4>&2 2>/dev/null
    while :; do
        relay=
        [ -z "$SEXTANT_POD_IP" ] || { relay_own_port 3>&- 4>&- >/dev/null & relay=$!; }
        (
            read -r pid _ </proc/self/stat
            echo "$pid" >"$state/pid"
            exec 2>&4 3>&- 4>&-
            exec_with_environment "$@"
        )
        code=$?
        [ -z "$relay" ] || { kill "$relay"; wait "$relay"; }
        read -r pid <"$state/pid"
        if [ -e "$state/restart.$pid" ]; then
            await_group "$pid"
        elif [ ! -e "$state/stopping" ] && [ -d "$state/previous" ] && synced_within $PROBATION; then
            echo "the new version exited with code $code: the previous one runs again" >&4
            kill -KILL "-$pid"
            await_group "$pid"
            roll_back 2>&4
        else
            break
        fi
        [ ! -e "$state/stopping" ] || break
    done
    echo "$code" >&3
}

# Succeeds if $1 begins like an SQLite database, or $1-wal like a write-ahead log, as that of an encrypted one does.
has_sqlite_log() {
    [ "$("$box" head -c 15 "$1" 2>/dev/null)" = "SQLite format 3" ] ||
        [ "$("$box" head -c 3 "$1-wal")" = "$("$box" printf '7\177\006')" ]
}

# Gives the path $2 the content of the file $1, or deletes it if $1 is "". Files are overwritten in place, which keeps
# their owner and the watches on them. One that cannot be, such as a running program, is replaced.
install_file() {
    case $2 in *.py)
        # Cached bytecode is checked by size and whole seconds, which two quick edits can share.
        stem=${2##*/}
        [ ! -d "${2%/*}/__pycache__" ] || "$box" rm -f "${2%/*}/__pycache__/${stem%.py}".*.pyc 2>/dev/null
    esac
    # SQLite would apply the old database's log to the new one.
    if [ -e "$2-wal" ] && has_sqlite_log "$2"; then
        "$box" rm -f "$2" "$2-wal" "$2-shm"
        must_restart=1
    fi
    [ -n "$1" ] || { "$box" rm -f "$2"; return; }
    [ -d "${2%/*}/" ] || "$box" mkdir -p "${2%/*}" || return
    is_program=
    [ ! -x "$1" ] && [ ! -x "$2" ] || is_program=1
    if ! "$box" cat "$1" 2>/dev/null >"$2"; then
        [ ! -w "${2%/*}/" ] || "$box" rm -f "$2"
        "$box" cat "$1" >"$2" || return
    fi
    if [ -e "$state/settled" ]; then
        digest=$("$box" sha256sum <"$1")
        echo "${digest%% *}  $2" >>"$state/settled"
    fi
    [ -z "$is_program" ] || [ -x "$2" ] || "$box" chmod +x "$2"
}

# Keeps the content of the path $1 for a rollback, unless an earlier one is kept. A link stands for an absent file.
keep_previous() {
    kept=$state/previous$1
    [ ! -e "$kept" ] && [ ! -L "$kept" ] || return 0
    "$box" mkdir -p "${kept%/*}" || return
    if [ -e "$1" ]; then "$box" cp -L "$1" "$kept"; else "$box" ln -s /nonexistent "$kept"; fi
}

roll_back() {
    "$box" find "$state/previous" ! -type d | while IFS= read -r kept; do
        path=${kept#"$state/previous"}
        [ ! -L "$kept" ] || kept=
        install_file "$kept" "$path"
    done
    "$box" rm -rf "$state/previous"
}

# Succeeds if the path $2 does not yet have the content of the file $1, or exists although $1 is "".
differs() {
    [ -n "$1" ] || { [ -e "$2" ] || [ -L "$2" ]; return; }
    ! "$box" cmp -s "$1" "$2" || { [ -x "$1" ] && [ ! -x "$2" ]; }
}

# Prints the digests of the files below $1, without hidden ones, dependencies and other volumes.
list_sources() {
    "$box" find "$1" -xdev \( -name '.*' -o -name node_modules -o -name __pycache__ \) -prune -o -type f -print0 |
        "$box" xargs -0 -r "$box" sha256sum 2>/dev/null
    [ -d "$1" ] # a file may go while it is listed
}

# Notes what the image has, before any program runs. For a file without a digest, the time of "started" tells.
settle_image() {
    "$box" touch "$state/started"
    (umask 0; list_sources "$SEXTANT_SOURCES" >"$state/settling") && "$box" mv "$state/settling" "$state/settled"
}

# Adds the lines "DIGEST  PATH" of standard input to the versions that the project's folder has.
share() {
    (umask 0; "$box" cat >>"$state/shared")
}

# Sets "version" to the last digest that the list $1 has for the path $2.
find_version() {
    version=
    [ ! -s "$1" ] || while read -r listed name; do
        [ "$name" != "$2" ] || version=$listed
    done <"$1"
}

# Succeeds if the file $1 is the version of the path $2 that the container has had last in common with the folder, or
# was sent last. Each sync sends it again, and would undo what the program has written since. Databases and copied
# files are tracked.
is_shared() {
    find_version "$state/shared" "$2"
    shared=$version
    is_database=
    case $2 in *.db | *.sqlite | *.sqlite3 | */db.json) is_database=1 ;; esac
    [ -n "$shared$is_database" ] || return 1
    digest=absent
    [ -z "$1" ] || digest=$("$box" sha256sum <"$1")
    find_version "$state/sent" "$2"
    [ "${digest%% *}" != "$version" ] || [ "$shared" = edited ] || return 0
    echo "${digest%% *}  $2" >>"$state/sent"
    [ "${digest%% *}" != "$shared" ] || return 0
    [ -n "$is_database" ] || digest=edited
    [ "$digest" = "$shared" ] || echo "${digest%% *}  $2" | share
    return 1
}

restart() {
    [ -p "$state/exit" ] || { echo "the program does not run under the supervisor" >&2; return 1; }
    # A container that has only just started has no process yet, and will start it with the new files.
    [ -s "$state/pid" ] && read -r pid <"$state/pid" || return 0
    : >"$state/restart.$pid"
    kill -TERM "-$pid" 2>/dev/null && await_group "$pid"
    return 0
}

# Copies the $1 bytes of a tar archive from standard input, which may stay open. "head -c" would go byte by byte.
read_archive() {
    "$box" dd bs=65536 count=$(($1 / 65536)) iflag=fullblock 2>/dev/null
    "$box" dd bs=512 count=$(($1 % 65536 / 512)) iflag=fullblock 2>/dev/null
}

# The archive's "index" has a line "NUMBER restart|keep PATH/" for each file. The member NUMBER is its content; without
# one, the file is deleted. Prints "changed NUMBER" for each file that differed, and "restarted".
apply() {
    umask 022
    incoming=$state/incoming.$$
    trap '"$box" rm -rf "$incoming"' EXIT
    "$box" mkdir "$incoming" && read_archive "$1" | "$box" tar -xmo -C "$incoming" -f - || exit
    has_changed= must_restart=
    while read -r number effect path; do
        path=${path%/} content=$incoming/$number
        [ -e "$content" ] || content=
        ! is_shared "$content" "$path" && differs "$content" "$path" || continue
        if [ -z "$has_changed" ]; then
            has_changed=1
            if ! synced_within $PROVEN || "$box" grep -qs ' 0A 0' /proc/net/tcp /proc/net/tcp6; then
                "$box" rm -rf "$state/previous"
            fi
            read_clock
            echo "$now" >"$state/synced"
        fi
        keep_previous "$path" && install_file "$content" "$path" || exit
        echo "changed $number"
        [ "$effect" = keep ] || must_restart=1
    done <"$incoming/index"
    [ -z "$must_restart" ] || { restart && echo restarted; }
}

"$@"
