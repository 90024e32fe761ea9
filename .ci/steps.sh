# shellcheck shell=bash disable=SC2154
# Runs the steps of `.ci/run`, which defines `target`, `first_seed`, the three tiers and a function
# for each step.
#
# The result of each step is a file, so that a tier can resume after a failure or an interruption.

fail() {
    echo "error: $*" >&2
    exit 2
}

# Starts a run of the steps $2..., whose results go into the directory $1.
start_run() {
    results=$target/ci/$1
    rm -rf "$results"
    mkdir -p "$results"
    echo "${@:2}" >"$results/steps"
    echo "$first_seed" >"$results/first_seed"
}

# Sets `steps`, `results` and `first_seed` for the command line $@.
#
# Only the gate and the full tier can resume. The commands that one runs while fixing a failure leave
# their results alone.
select_steps() {
    case "${*:-gate}" in
        gate) start_run resumable "${gate[@]}" ;;
        full) start_run resumable "${full[@]}" ;;
        quick) start_run other "${quick[@]}" ;;
        resume)
            results=$target/ci/resumable
            [ -f "$results/steps" ] || fail "there is no run to resume; start one with \`.ci/run full\`"
            ;;
        *)
            for step; do
                declare -F "step_$step" >/dev/null ||
                    fail "unknown step \"$step\"; give quick, full, resume, or some of: ${full[*]}"
            done
            start_run other "$@"
            ;;
    esac

    read -ra steps <"$results/steps"
    # With new seeds, a resumed simulation could pass although its bug is still there.
    read -r first_seed <"$results/first_seed"
}

has_passed() {
    grep -qs '^passed' "$results/$1.result"
}

run_step() {
    local began=$SECONDS outcome=passed commit status
    # A resumed run can span several commits, so the summary says where each step ran.
    commit=$(git describe --always --dirty)
    printf '\n=== %s\n' "$1"

    # Bash ignores `set -e` inside a condition, so the step must not be part of one.
    set +e
    (
        set -e
        "step_$1"
    )
    status=$?
    set -e

    [ "$status" -eq 0 ] || outcome=FAILED
    printf '%-7s %6d s  %-24s %s\n' "$outcome" $((SECONDS - began)) "$1" "$commit" >"$results/$1.result"
}

# Prints the result of each step, and exits with an error unless all have passed.
summarize() {
    local missing=()
    printf '\n=== summary\n'
    for step in "${steps[@]}"; do
        cat "$results/$step.result" 2>/dev/null || printf '%-17s %s\n' "not run" "$step"
        has_passed "$step" || missing+=("$step")
    done

    if [ ${#missing[@]} -gt 0 ]; then
        echo "FAILED after $SECONDS s: ${missing[*]}"
        [ -d "$target/conda" ] || echo "if a tool or a server is missing, run \`.ci/run install\`"
        exit 1
    fi
    echo "PASSED in $SECONDS s"
}

run_steps() {
    select_steps "$@"
    trap summarize EXIT
    trap exit INT TERM

    # Fails if the lock file is out of date, so that no later step rewrites it.
    cargo fetch --locked
    for step in "${steps[@]}"; do
        has_passed "$step" || run_step "$step"
    done
}
