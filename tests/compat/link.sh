#!/usr/bin/env bash
# The procedure of docs/MIGRATION.md, from Apache Kafka, while both sides are killed. Sourced by `run`.
# KILLS sets the number of kills of each side.
# shellcheck disable=SC2034 # The functions of lib.sh read these variables.

# printed WORDS: runs the page's one command that has these words.
printed() {
    local command
    command=$(grep -E "^    strandline link .*$1" "$ROOT/docs/MIGRATION.md") && [ "$(wc -l <<<"$command")" = 1 ] || return 1
    PATH="$(dirname "$STRANDLINE"):$PATH" STRANDLINE_HTTP="127.0.0.1:$HTTP_PORT" bash -c "$command"
}

# records_of BOOTSTRAP TOPIC ISOLATION, as librdkafka reads them.
records_of() {
    timeout 60 kcat -b "$1" -C -t "$2" -e -q -X "isolation.level=$3" -f '%p %o %T %k %h %s\n' | sort
}

is_mirrored() {
    local isolation
    for isolation in read_uncommitted read_committed; do
        records_of "$SOURCE" "$1" $isolation >"$WORK/expected" && [ -s "$WORK/expected" ] || return 1
        records_of "$BOOTSTRAP" "$1" $isolation | cmp - "$WORK/expected" || return 1
    done
}

write_orders() {
    local codec
    for codec in none gzip snappy lz4 zstd; do
        seq 1 2000 | sed "s/.*/key&:order & of round $1 with $codec/" | tee -a "$WORK/orders" |
            kcat -b "$SOURCE" -P -t orders -K : -z $codec -H "round=$1" -X enable.idempotence=true || return 1
    done
    "$CACHE/python-newest/bin/python" "$COMPAT/ecosystem/aborted.py" "$SOURCE" payments
}

# consumed_by CLIENT BOOTSTRAP COUNT: the group with the client's name reads on.
consumed_by() {
    if [ "$1" = java ]; then
        kafka org.apache.kafka.tools.consumer.ConsoleConsumer --bootstrap-server "$2" --topic orders --group java --max-messages "$3" \
            --command-property auto.offset.reset=earliest --timeout-ms 30000 >>"$WORK/read.java"
    else
        timeout 60 kcat -b "$2" -G librdkafka -X auto.offset.reset=earliest -c "$3" -q orders >>"$WORK/read.librdkafka"
    fi
}

is_compacted() {
    [ "$(records_of "$SOURCE" orders-by-key read_uncommitted | wc -l)" -lt 2000 ]
}

suite_link() {
    echo "--- a cluster link from Kafka"
    local port controller_port tools=$WORK/tools round client kills=${KILLS:-1} total
    install_python_clients || return 1
    port=$(free_port) controller_port=$(free_port)
    SOURCE=127.0.0.1:$port
    cat >"$WORK/linked.properties" <<CONFIG
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:$controller_port
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://$SOURCE,CONTROLLER://127.0.0.1:$controller_port
log.dirs=$WORK/linked
offsets.topic.replication.factor=1
offsets.topic.num.partitions=3
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
group.initial.rebalance.delay.ms=0
log.cleaner.backoff.ms=200
# Otherwise a kill makes Kafka forget its log start offsets.
log.flush.start.offset.checkpoint.interval.ms=100
log.initial.task.delay.ms=100
broker.session.timeout.ms=3000
broker.heartbeat.interval.ms=500
CONFIG
    start_kafka "$WORK/linked"
    CLUSTER_PIDS[1]=$KAFKA_PID
    "$STRANDLINE" tools install "$tools" >/dev/null
    local topics=("$tools/kafka-topics.sh" --bootstrap-server "$SOURCE") setting="strandline.link.old.bootstrap.servers=$SOURCE"
    rm -rf "$WORK/data" "$WORK/orders"
    start_broker "$setting" || { tail "$WORK/broker.log"; return 1; }
    check "link: Kafka starts" wait_for "${topics[@]}" --create --topic orders --partitions 100
    check "link: a topic for transactions" "${topics[@]}" --create --topic payments --partitions 1
    check "link: a compacted topic" "${topics[@]}" --create --topic orders-by-key --partitions 1 --config cleanup.policy=compact \
        --config segment.bytes=1048576 --config min.cleanable.dirty.ratio=0.01
    seq 1 12000 | awk '{printf "%d:%01000d\n", $1 % 1000 ? $1 % 50 : $1, $1}' >"$WORK/keyed"
    check "link: keys are written" kcat -b "$SOURCE" -P -t orders-by-key -K : -X batch.num.messages=40 -l "$WORK/keyed"
    check "link: every codec is written, and a transaction is aborted" write_orders 0
    echo '{"partitions":[{"topic":"payments","partition":0,"offset":2}],"version":1}' >"$WORK/gone"
    check "link: a log starts above 0" "$tools/kafka-delete-records.sh" --bootstrap-server "$SOURCE" --offset-json-file "$WORK/gone"
    check "link: Kafka compacts" wait_for is_compacted

    check "link: the dry run" expect '^orders +100 +10000 +[0-9.]+ KiB +-' printed 'create.* --dry-run'
    check "link: create" expect '^3 topic' printed "create.*'\$"
    for round in $(seq "$kills"); do
        launch "writer-$round" write_orders "$round"
        check "link: kill -9 of Strandline" killed
        check "link: Strandline starts again" start_broker "$setting"
        check "link: the writer ends" wait_for not lives "writer-$round"
        check "link: kill -9 of Kafka" not stop_node 1 KILL
        jvm -cp "$CACHE/kafka/*" kafka.Kafka "$WORK/linked.properties" >>"$WORK/linked.log" 2>&1 &
        CLUSTER_PIDS[1]=$!
        check "link: Kafka starts again" wait_for expect '^payments:0:' "$tools/kafka-get-offsets.sh" --bootstrap-server "$SOURCE" --topic payments
    done
    check "link: more is written" write_orders last
    for client in java librdkafka; do
        check "link: a group of $client reads a part" consumed_by $client "$SOURCE" 7000
    done
    for round in orders payments orders-by-key; do
        check "link: $round has the same records at the same offsets" wait_for is_mirrored $round
    done
    check "link: status" wait_for expect 'group java: exact' printed status
    check "link: verify" expect '^payments: [0-9]+ equal record\(s\); 0 offset' printed verify
    check "link: ACLs" expect 'the source has no authorizer' printed acls
    round=$SECONDS
    check "link: promote" expect '^orders +promoted +100 ' printed promote
    echo "        the promotion took about $((SECONDS - round)) s"
    total=$(wc -l <"$WORK/orders")
    cut -d: -f2 "$WORK/orders" | sort >"$WORK/all"
    for client in java librdkafka; do
        check "link: the group of $client reads the rest here" consumed_by $client "$BOOTSTRAP" $((total - 7000))
        check "link: it has skipped and repeated nothing" same_lines "$WORK/all" "$WORK/read.$client"
    done
    check "link: transactional producers continue here" "$CACHE/python-newest/bin/python" "$COMPAT/ecosystem/aborted.py" "$BOOTSTRAP" payments
    check "link: delete" printed delete
    check "link: nothing was written to Kafka" expect '^__consumer_offsets __transaction_state orders orders-by-key payments $' \
        bash -c "${topics[*]} --list | tr '\n' ' '"
    stop_node 1 KILL
    check "link: Strandline stops cleanly" stop_broker
    rm -rf "$WORK/data" "$WORK/linked" "$WORK"/read.*
}

has_no_lag() {
    "$STRANDLINE" link status old --http "127.0.0.1:$HTTP_PORT" --json | grep -q "\"offsets\":$1,\"lag\":0"
}

# Four times the mirror's disk passes through it, across an outage of the store. Needs root, for the disk.
suite_link-disk() {
    echo "--- a cluster link with more history than disk"
    local megabytes=${MEGABYTES:-4000} port tools=$WORK/tools
    local records=$((megabytes * 100)) link=("$STRANDLINE" link) WAIT_SECONDS=600
    port=$(free_port)
    "$STRANDLINE" tools install "$tools" >/dev/null
    launch source "$STRANDLINE" dev --data "$WORK/history" --listen "127.0.0.1:$port" --http "127.0.0.1:$(free_port)"
    check "link-disk: a topic" wait_for "$tools/kafka-topics.sh" --bootstrap-server "127.0.0.1:$port" --create --topic history --partitions 12 \
        --config remote.storage.enable=false
    check "link-disk: its records" "$tools/kafka-producer-perf-test.sh" --bootstrap-server "127.0.0.1:$port" --topic history \
        --num-records $records --record-size 10000 --throughput -1 --command-property batch.size=500000
    mkdir -p "$WORK/disk" && mount -t tmpfs -o "size=$((megabytes / 4))m" tmpfs "$WORK/disk" || return 1
    start_broker "strandline.link.old.bootstrap.servers=127.0.0.1:$port" "log.dirs=$WORK/disk/data" \
        "strandline.log.dir.reserved.bytes=$((megabytes * 10000))"
    local at=(--http "127.0.0.1:$HTTP_PORT")
    check "link-disk: the store is the cluster's" wait_for grep -q 'selected the integrity check' "$WORK/broker.log"
    kill -STOP "$MINIO_PID"
    check "link-disk: create" "${link[@]}" create old --topics history "${at[@]}"
    check "link-disk: the copy waits for the store" wait_for says 'waits for uploads' "${link[@]}" status "${at[@]}"
    sleep "${OUTAGE_SECONDS:-60}"
    check "link-disk: other topics take records" bash -c "echo one | timeout 20 kcat -b $BOOTSTRAP -P -t other"
    kill -CONT "$MINIO_PID"
    check "link-disk: the copy is complete" wait_for has_no_lag $records
    check "link-disk: every record is equal" expect "^history: $records equal record\(s\); 0 offset" "${link[@]}" verify old "${at[@]}"
    check "link-disk: Strandline stops cleanly" stop_broker
    umount "$WORK/disk"
    finish source
    rm -rf "$WORK/history"
}
