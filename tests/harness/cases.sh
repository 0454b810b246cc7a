# shellcheck shell=bash
# Runs the Python cases of tests/system, each with MinIO in private namespaces. Needs lib.sh.
VENV=$CACHE/python-recovery
PYTHON=$VENV/bin/python
install_minio || exit 1
[ -e "$VENV/complete" ] || { python3 -m venv "$VENV" && "$VENV/bin/pip" install -q confluent-kafka boto3 && touch "$VENV/complete"; } || exit 1
GIVEN_STRANDLINE=${STRANDLINE:-} GIVEN_LOAD=${LOAD:-}
export MINIO=$CACHE/bin/minio LOAD=${LOAD:-$ROOT/target/debug/load}

# The consumers and the readers of Iceberg tables in tests/compat/reader.
install_record_readers() {
    local venv=$CACHE/python-tables requirements=$COMPAT/reader/requirements.txt
    cmp -s "$requirements" "$venv/requirements.txt" || {
        rm -rf "$venv" && python3 -m venv "$venv" && "$venv/bin/pip" install -q -r "$requirements" && cp "$requirements" "$venv"
    } || return 1
    install_kafka && install_jars iceberg iceberg && install_node_client kafkajs &&
        go build -C "$COMPAT/reader" -o "$CACHE/bin/franz-records" ./records
}

# run_case FILE [ARGUMENT]…
run_case() {
    # The end of a PID namespace ends all its processes.
    check "$*" timeout "${CASE_SECONDS:-3000}" unshare --net --mount --uts --pid --fork --kill-child --mount-proc \
        "$PYTHON" "$ROOT/tests/system/$1.py" "$WORK/case" "${@:2}"
    grep '^measured: ' "$WORK/out" | sed 's/^/        /'
    rm -rf "$WORK/case"
}

# Runs a case with optimised binaries.
run_benchmark() {
    local strandline load
    strandline=$("$ROOT/tests/bench/binary" strandline "$GIVEN_STRANDLINE") || exit 1
    load=$("$ROOT/tests/bench/binary" load "$GIVEN_LOAD") || exit 1
    STRANDLINE=$strandline LOAD=$load run_case "$@"
}
