# shellcheck shell=bash
# Runs the steps of .ci/run and .ci/release. A failed step doesn't stop the others, so one run shows all failures.
# The output of each step stays in target/ci-logs.

# A step that hangs would never let the summary appear, so all steps end this many seconds after the start of the script.
: "${CI_TIME_LIMIT:?}"
# With huge pages, the compiler needs less time, above all in a virtual machine. The variable is for its allocator, jemalloc.
export MALLOC_CONF=thp:always,metadata_thp:always
logs=target/ci-logs
rm -rf "$logs"
mkdir -p "$logs"
declare -A step_process
finished_steps=()
failed_steps=()

# CI_STEPS limits a run to the steps that it names, so that several machines can share the work.
is_selected() { [[ -z ${CI_STEPS-} || " $CI_STEPS " == *" $1 "* ]]; }

# start NAME COMMAND...: runs a command in the background.
start() {
    is_selected "$1" || return 0
    local name=$1 TIMEFORMAT='%0R %0U %0S'
    local time_left=$((CI_TIME_LIMIT > SECONDS ? CI_TIME_LIMIT - SECONDS : 1))
    local limited=(timeout --foreground --verbose --kill-after=30 "$time_left" "${@:2}")
    : >"$logs/$name.log"
    # The shell makes background jobs ignore SIGINT, which the tests send to their agents.
    { time env --default-signal=INT,QUIT "${limited[@]}" >"$logs/$name.log" 2>&1; } 2>"$logs/$name.time" &
    step_process[$name]=$!
}

# finish NAME: shows the output of a step until it ends.
finish() {
    is_selected "$1" || return 0
    echo "== ${SECONDS}s: $1"
    # If the step has ended long ago, another process may have its ID by now.
    if [ -s "$logs/$1.time" ]; then
        cat "$logs/$1.log"
    else
        tail --lines=+1 --follow --sleep-interval=0.2 --pid="${step_process[$1]}" "$logs/$1.log"
    fi
    wait "${step_process[$1]}" || failed_steps+=("$1")
    finished_steps+=("$1")
    unset "step_process[$1]"
}

# step NAME COMMAND...: runs a command in the foreground.
step() {
    start "$@"
    finish "$1"
}

# failures LOG: prints the lines in which pytest and cargo name a failed test, or else the whole log.
failures() {
    # Unlike pytest, cargo doesn't give the reason in that line.
    sed -n '/^failures:$/,/^test result: /p' "$1" | grep -a -A 1 --no-group-separator 'panicked at' || true
    grep -aE '^(FAILED|ERROR) |^test .* FAILED$' "$1" || cat "$1"
}

# Waits for the remaining steps. Prints the time of each step, and then what has failed. Fails if a step has.
summary() {
    local name wall user system
    for name in "${!step_process[@]}"; do finish "$name"; done

    echo "== ${SECONDS}s in all"
    for name in "${finished_steps[@]}"; do
        read -r wall user system < <(tail -n 1 "$logs/$name.time")
        printf '%-18s %5d s, with %5d s of CPU time\n' "$name" "$wall" $((user + system))
    done

    for name in ${CI_STEPS-}; do
        [ -e "$logs/$name.log" ] && continue
        echo "CI_STEPS names '$name', but there is no such step" >"$logs/$name.log"
        failed_steps+=("$name")
    done

    if ((SECONDS >= CI_TIME_LIMIT)); then echo "== The time limit of ${CI_TIME_LIMIT}s has ended the last steps; set CI_TIME_LIMIT to raise it"; fi
    for name in "${failed_steps[@]}"; do
        echo "== FAILED: $name; see $logs/$name.log"
        failures "$logs/$name.log" | tail -n 12 | cut -c 1-300
    done
    [ "${#failed_steps[@]}" = 0 ]
}
