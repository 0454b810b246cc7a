# shellcheck shell=bash
# Counts the checks of a suite, and decides whether the suite has passed. Sourced by lib.sh.
PASSED=0
FAILED=0
NOT_RUN=0

# check NAME COMMAND…: counts a pass or a failure; shows the output of a failure. A panic in the output is a failure.
check() {
    local name=$1
    shift
    if "$@" >"$WORK/out" 2>&1 && ! grep -aq 'panicked at' "$WORK/out"; then
        PASSED=$((PASSED + 1))
        echo "ok      $name"
    else
        FAILED=$((FAILED + 1))
        echo "FAILED  $name"
        { tail -n 60 "$WORK/out" && grep -a -m 1 -A 1 'panicked at' "$WORK/out"; } | sed 's/^/        /'
    fi
    return 0
}

# not_run TEXT: this machine cannot run a part of the suite.
not_run() {
    NOT_RUN=$((NOT_RUN + 1))
    echo "NOT RUN $1"
}

# watch_log FILE: `end_suite` looks for panics in this file below $WORK, even after its removal.
watch_log() {
    mkdir -p "$WORK/watched" && : >>"$1" && ln -f "$1" "$WORK/watched/$(stat -c %i "$1")-${1##*/}"
}

# run_part RUNNER NAME runs the function suite_NAME, and prints its minutes beside those of tests/suites.tsv.
run_part() {
    local part_began=$SECONDS part_counted=$((PASSED + FAILED + NOT_RUN)) part_failed=$FAILED
    rm -f "$WORK/short-form"
    if ! "suite_$2" && [ "$FAILED" -eq "$part_failed" ]; then
        FAILED=$((FAILED + 1))
        echo "FAILED  $2 has ended early"
    elif [ $((PASSED + FAILED + NOT_RUN)) -eq $part_counted ]; then
        not_run "$2: nothing was checked"
    fi
    "$ROOT/tests/suites/query" took $((SECONDS - part_began)) "$([ ! -e "$WORK/short-form" ] || echo 'SHORT=1 ')$1 $2"
}

# end_suite NAME prints the counts. The status is 1 after a failure or a panic, and 3 if a part has not run or nothing was checked.
end_suite() {
    # Suites kill and restart their brokers, so a panic may leave no trace but in a log.
    local panics
    panics=$(grep -asH -m 1 -A 1 'panicked at' "$WORK"/*.log "$WORK"/watched/*)
    if [ -n "$panics" ]; then
        FAILED=$((FAILED + 1))
        printf 'FAILED  a process has panicked\n%s\n' "$panics"
    fi
    [ $((PASSED + FAILED + NOT_RUN)) -gt 0 ] || not_run "$1: nothing was checked"
    echo "$1: $PASSED passed, $FAILED failed$([ "$NOT_RUN" -eq 0 ] || echo ", $NOT_RUN not run")"
    [ "$FAILED" -eq 0 ] || return 1
    [ "$NOT_RUN" -eq 0 ] || return 3
}
