# Compaction: the cleaner works while keys are updated and deleted; then a full read gives the last value of each key, and
# Kafka's reader understands the cleaned segments. Sourced by `run`. The long form adds Kafka's own LogCompactionTester,
# kills, and transactions.

suite_compaction() {
    local tools=$WORK/tools codec
    echo "--- compaction"
    # LogCompactionTester makes its topics with the broker's defaults.
    start_broker log.cleaner.backoff.ms=500 log.cleaner.min.cleanable.ratio=0.01 log.segment.bytes=1048576 log.roll.ms=1000 \
        || { tail "$WORK/broker.log"; return 1; }
    "$STRANDLINE" tools install "$tools" >/dev/null
    : >"$WORK/updates"
    check "compaction: a topic" kafka $T.TopicCommand --bootstrap-server "$BOOTSTRAP" --create --topic kept --partitions 1 --config cleanup.policy=compact \
        --config segment.bytes=1048576 --config segment.ms=1000 --config min.cleanable.dirty.ratio=0.01 --config delete.retention.ms=1000
    check "compaction: keys are updated and deleted" update_keys 1 60000
    check "compaction: the broker cleans" wait_for is_cleaned kept 15000
    check "compaction: each key has its last value" has_last_values kept "$WORK/updates"
    check "compaction: more updates" update_keys 2 60000
    if is_named compaction; then
        check "compaction: kill -9 while the broker cleans" killed
        check "compaction: starts again" start_broker log.cleaner.backoff.ms=500 log.cleaner.min.cleanable.ratio=0.01 log.segment.bytes=1048576 log.roll.ms=1000
        check "compaction: each key has its last value after the kill" has_last_values kept "$WORK/updates"
    fi
    check "compaction: the broker cleans again" wait_for is_cleaned kept 15000
    check "compaction: each key has its last value again" has_last_values kept "$WORK/updates"
    if is_named compaction; then
        compaction_of_transactions
        for codec in none gzip lz4 zstd; do
            check "LogCompactionTester, $codec" expect 'Data verification is completed' tested_by_kafka $codec
            check "LogCompactionTester, $codec: records were removed" grep -E '\([1-9][0-9]*\.[0-9]% reduction\)' "$WORK/expect"
        done
    fi
    check "compaction: stops cleanly" stop_broker
    check "compaction: the cleaner's checkpoint has Kafka's format" checkpoint_names kept
    check "dump-log of cleaned segments" dumped ' count: ' "$(files_of kept log)" --deep-iteration
    check "dump-log of their indexes" dumped 'offset: ' "$(files_of kept index)"
    check "dump-log of their time indexes" dumped 'timestamp: ' "$(files_of kept timeindex)"
    rm -rf "$WORK/data"
}

# update_keys SEED COUNT: random updates of 500 keys, of which a tenth deletes its key; $WORK/updates has all of them.
update_keys() {
    awk -v seed="$1" -v count="$2" 'BEGIN {
        srand(seed)
        padding = sprintf("%150s", "")
        for (i = 0; i < count; i++)
            printf "key%d:%s\n", rand() * 500, rand() < 0.1 ? "" : "update " seed "." i padding "."
    }' >"$WORK/more-updates"
    cat "$WORK/more-updates" >>"$WORK/updates"
    # -Z: an empty value is sent as null.
    kcat -b "$BOOTSTRAP" -P -t kept -p 0 -K : -Z -X batch.num.messages=50 -X acks=all -X enable.idempotence=true -l "$WORK/more-updates"
}

# The last value of each key that is not deleted; reads key:value.
last_values() {
    awk -F: '{last[$1] = $2} END {for (key in last) if (last[key] != "") print key ":" last[key]}' | LC_ALL=C sort
}

read_keys() {
    kcat -b "$BOOTSTRAP" -C -t "$1" -o beginning -e -q -K : -X isolation.level=read_committed
}

# has_last_values TOPIC FILE: a full read ends for each key where the file does.
has_last_values() {
    last_values <"$2" >"$WORK/wanted-values"
    read_keys "$1" | last_values >"$WORK/found-values"
    [ -s "$WORK/wanted-values" ] || return 1
    diff "$WORK/wanted-values" "$WORK/found-values" | cut -c1-120 | head -n 20
    cmp "$WORK/wanted-values" "$WORK/found-values"
}

# is_cleaned TOPIC COUNT: fewer records than that are left.
is_cleaned() {
    [ "$(read_keys "$1" | wc -l)" -lt "$2" ]
}

checkpoint_names() {
    cat "$WORK/data/cleaner-offset-checkpoint"
    [ "$(head -n 1 "$WORK/data/cleaner-offset-checkpoint")" = 0 ] && grep -qE "^$1 0 [1-9][0-9]*\$" "$WORK/data/cleaner-offset-checkpoint"
}

# Values of aborted transactions never replace committed ones, and go with the next cleaning.
compaction_of_transactions() {
    check "compaction: clients of Python are installed" install_python_clients
    check "compaction: a topic for transactions" "$WORK/tools/kafka-topics.sh" --bootstrap-server "$BOOTSTRAP" --create --topic decided --partitions 1 --config cleanup.policy=compact \
        --config segment.ms=1000 --config min.cleanable.dirty.ratio=0.01
    check "compaction: updates in transactions" bash -c "'$CACHE/python-newest/bin/python' '$COMPAT/compaction/decided.py' '$BOOTSTRAP' decided >'$WORK/decided'"
    check "compaction: the broker cleans transactions" wait_for is_cleaned decided $(($(wc -l <"$WORK/decided") / 2))
    check "compaction: each key has its last committed value" has_last_values decided "$WORK/decided"
}

# tested_by_kafka CODEC: keys have ten values each, a tenth of which deletes; ten seconds are for the cleaner.
tested_by_kafka() {
    TOOL_SECONDS=300 kafka $T.LogCompactionTester --bootstrap-server "$BOOTSTRAP" --messages 300000 --duplicates 10 --percent-deletes 10 --compression-type "$1" --sleep 10
}

# files_of TOPIC SUFFIX: files of partition 0 that are not empty, with commas between them.
files_of() {
    find "$WORK/data/$1-0" -name "*.$2" -size +0 | sort | paste -sd,
}
