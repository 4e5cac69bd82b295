# What the shell around a step can do. POSIX sh, for whatever image the step has.
# The caller sets tekton_here, the step's directory, and tekton_defers, empty unless the pod must go on after a failure.

# Ends the container, reporting the step's exit code and the reason.
tekton_end() {
    [ "$2" = Skipped ] || printf %s "$1" >"$tekton_here/exitCode"
    printf 'tekton %s %s' "$1" "$2" >/dev/termination-log
    [ "$2" = Error ] || exit 0
    : >"$tekton_here/failed"
    [ -z "$tekton_defers" ] || exit 0
    exit "$1"
}

tekton_skip_after_failure() {
    for tekton_file in /tekton/steps/*/failed; do
        [ ! -e "$tekton_file" ] || tekton_end 1 Skipped
    done
}

# Sets the variable $1 to the file $2, with its last newlines.
tekton_text() {
    tekton_value=$(cat "$2" && echo .) || tekton_end 1 Error
    eval "$1=\${tekton_value%.}"
}

# Sets tekton_words to quoted words from the JSON file $1: "[*]" takes every string, "[N]" one item, ".KEY" one value.
tekton_json() {
    tekton_words=$(LC_ALL=C awk -v part="$2" '
        function hex(digits,  i, sum) {
            for (i = 1; i <= 4; i++) sum = sum * 16 + index("123456789abcdef", tolower(substr(digits, i, 1)))
            return sum
        }
        function utf8(code,  tail, room) {
            if (code < 128) return sprintf("%c", code)
            for (room = 64; code >= room; room /= 2) { tail = sprintf("%c", 128 + code % 64) tail; code = int(code / 64) }
            return sprintf("%c", 256 - 2 * room + code) tail
        }
        { text = text $0 }
        END {
            for (at = 1; at <= length(text); at++) {
                c = substr(text, at, 1)
                if (c == "\"") { if (inside) words[count++] = word; inside = !inside; word = ""; continue }
                if (c == "\\") {
                    c = substr(text, ++at, 1)
                    if (c == "u") {
                        code = hex(substr(text, at + 1, 4)); at += 4
                        if (code >= 55296 && code < 56320) {
                            code = 65536 + (code - 55296) * 1024 + hex(substr(text, at + 3, 4)) - 56320; at += 6
                        }
                        c = utf8(code)
                    } else if (index("bfnrt", c)) c = substr("\b\f\n\r\t", index("bfnrt", c), 1)
                }
                word = word (c == "\047" ? "\047\\\047\047" : c)
            }
            for (at = 0; at < count; at++)
                if (part == "[*]" || part == "[" at "]" || (at % 2 && part == "." words[at - 1])) {
                    printf "\047%s\047 ", words[at]
                    if (part != "[*]") exit
                }
            exit (part != "[*]")
        }' "$1") || { echo "the result $1 has no $2" >&2; tekton_end 1 Error; }
}

tekton_is_among() {
    tekton_value=$1
    shift
    for tekton_other; do [ "$tekton_value" != "$tekton_other" ] || return 0; done
    return 1
}

tekton_take_credentials() {
    for tekton_file in .docker .git-credentials .gitconfig .ssh; do
        [ -e "/tekton/creds/$tekton_file" ] && [ ! -e "$HOME/$tekton_file" ] || continue
        (umask 077 && cp -RL "/tekton/creds/$tekton_file" "$HOME/") || echo "warning: $tekton_file stays in /tekton/creds" >&2
    done
}

# Runs a command, copying its output to the file $1 and its errors to the file $2.
tekton_tee() {
    tekton_out=$1 tekton_err=$2
    shift 2
    mkdir -p "$(dirname "$tekton_out")" "$(dirname "$tekton_err")" || return
    { { "$@" 2>&1 >&3 3>&-; echo $? >"$tekton_here/exitCode"; } | tee -a "$tekton_err" >&2; } 3>&1 | tee -a "$tekton_out"
    return "$(cat "$tekton_here/exitCode")"
}

# Runs a command. As process 1 the shell has to pass a request to stop on, to the process group of its container.
tekton_run() {
    [ $$ != 1 ] || trap 'trap "" TERM; kill 0; wait; exit 143' TERM
    "$@" &
    wait $!
}
