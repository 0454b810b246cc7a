#!/usr/bin/env bash
# The procedure of docs/MIGRATION.md, from Apache Kafka, while both sides are killed. Sourced by `run`.
# KILLS sets the number of kills of each side.
# shellcheck disable=SC2034 # The functions of lib.sh read these variables.

# printed WORDS: runs the page's one command that has these words. The page may print it several times.
printed() {
    local command
    command=$(grep -E "^ {4,}strandline link .*$1" "$ROOT/docs/MIGRATION.md" | sed 's/^ *//' | sort -u)
    [ -n "$command" ] && [ "$(wc -l <<<"$command")" = 1 ] || return 1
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

# last_records BOOTSTRAP: the last record of each key of orders-by-key, with its offset and its time.
last_records() {
    timeout 60 kcat -b "$1" -C -t orders-by-key -e -q -f '%k %o %T %s\n' | awk '{last[$1] = $0} END {for (key in last) print last[key]}' | sort
}

# The mirror has its source's segment size, so each side compacts at its own pace.
has_same_last_records() {
    last_records "$SOURCE" >"$WORK/expected" && [ -s "$WORK/expected" ] && last_records "$BOOTSTRAP" | cmp - "$WORK/expected"
}

write_orders() {
    local codec
    for codec in none gzip snappy lz4 zstd; do
        seq 1 2000 | sed "s/.*/key&:order & of round $1 with $codec/" | tee -a "$WORK/orders" |
            kcat -b "$SOURCE" -P -t orders -K : -z $codec -H "round=$1" -X enable.idempotence=true || return 1
    done
    "$CACHE/python-newest/bin/python" "$COMPAT/ecosystem/aborted.py" "$SOURCE" payments
}

# Writes on while Kafka is down.
write_steadily() {
    exec kcat -b "$SOURCE" -P -E -t orders-steady -X enable.idempotence=true -X reconnect.backoff.max.ms=200 \
        < <(while seq -f %0100g 20; do sleep 0.05; done)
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

# Kafka at $SOURCE, and a Strandline whose link reads it over TLS and SASL. SOURCE_JARS names another release of Kafka.
start_both() {
    local port secure_port login='org.apache.kafka.common.security.plain.PlainLoginModule required'
    port=$(free_port) secure_port=$(free_port)
    SOURCE=127.0.0.1:$port
    openssl req -x509 -newkey rsa:2048 -nodes -keyout "$WORK/authority.key" -out "$WORK/authority.crt" -days 2 -subj /CN=authority 2>/dev/null &&
        openssl req -x509 -newkey rsa:2048 -nodes -keyout "$WORK/kafka.pem" -days 2 -subj /CN=kafka -CA "$WORK/authority.crt" -CAkey "$WORK/authority.key" \
            -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE -out "$WORK/kafka.crt" 2>/dev/null || return 1
    cat "$WORK/kafka.crt" >>"$WORK/kafka.pem"
    # Without the short interval of its checkpoint, a kill makes Kafka forget its log start offsets.
    KAFKA_JARS=${SOURCE_JARS:-} MORE_LISTENERS=",SASL_SSL://127.0.0.1:$secure_port" start_single_kafka linked "$port" \
        transaction.state.log.num.partitions=1 log.cleaner.backoff.ms=200 log.flush.start.offset.checkpoint.interval.ms=100 \
        log.initial.task.delay.ms=100 broker.session.timeout.ms=3000 broker.heartbeat.interval.ms=500 \
        listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL \
        ssl.keystore.type=PEM "ssl.keystore.location=$WORK/kafka.pem" sasl.enabled.mechanisms=PLAIN \
        "listener.name.sasl_ssl.plain.sasl.jaas.config=$login user_link=\"secret\";" || return 1
    CLUSTER_PIDS[1]=$KAFKA_PID
    "$STRANDLINE" tools install "$WORK/tools" >/dev/null
    LINK_SETTINGS=$(printf 'strandline.link.old.%s\n' "bootstrap.servers=127.0.0.1:$secure_port" security.protocol=SASL_SSL sasl.mechanism=PLAIN \
        "ssl.truststore.location=$WORK/authority.crt" "sasl.jaas.config=$login username=\"link\" password=\"secret\";")
    rm -rf "$WORK/data" "$WORK/orders"
    start_broker "$LINK_SETTINGS" || { tail "$WORK/broker.log"; return 1; }
}

stop_both() {
    stop_node 1 KILL
    check "link: Strandline stops cleanly" stop_broker
    rm -rf "$WORK/data" "$WORK/linked" "$WORK"/read.*
}

suite_link-kafka3() {
    install_jars kafka3 kafka3 && SOURCE_JARS=$CACHE/kafka3 suite_link
}

# Kafka 2.4 supports Java 8 and 11.
install_java11() {
    [ -x "$CACHE/java11/bin/java" ] || micromamba create -y -q -p "$CACHE/java11" -c conda-forge openjdk=11
}

kafka2() {
    exec "$CACHE/java11/bin/java" -Xmx512m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -cp "$CACHE/kafka2/*" \
        -Dorg.slf4j.simpleLogger.defaultLogLevel=error "$@"
}

# read_steadily BOOTSTRAP: the group `running`, which commits as it stops.
read_steadily() {
    exec kcat -b "$1" -G running -X auto.offset.reset=earliest -u -q orders >>"$WORK/read.running"
}

has_lines() {
    [ "$(wc -l <"$1")" -ge "$2" ]
}

# write_numbered_orders FIRST LAST
write_numbered_orders() {
    seq "$1" "$2" | tee -a "$WORK/orders" | sed 's/.*/key&:&/' | kcat -b "$SOURCE" -P -t orders -K : -X enable.idempotence=true
}

# Kafka 2.4 lists groups without their states.
suite_link-kafka2() {
    echo "--- a cluster link from Kafka 2.4 with ZooKeeper"
    local zookeeper_port client link=("$STRANDLINE" link)
    install_jars kafka2 kafka2 && install_java11 || return 1
    zookeeper_port=$(free_port) SOURCE=127.0.0.1:$(free_port)
    printf '%s\n' "dataDir=$WORK/zookeeper" "clientPort=$zookeeper_port" clientPortAddress=127.0.0.1 admin.enableServer=false \
        >"$WORK/zookeeper.properties"
    printf '%s\n' "zookeeper.connect=127.0.0.1:$zookeeper_port" zookeeper.{connection,session}.timeout.ms=60000 "listeners=PLAINTEXT://$SOURCE" \
        "log.dirs=$WORK/kafka2" num.partitions=3 offsets.topic.replication.factor=1 offsets.topic.num.partitions=3 \
        group.initial.rebalance.delay.ms=0 >"$WORK/kafka2.properties"
    launch zookeeper kafka2 org.apache.zookeeper.server.ZooKeeperServerMain "$WORK/zookeeper.properties"
    launch kafka2 kafka2 kafka.Kafka "$WORK/kafka2.properties"
    rm -rf "$WORK/data" "$WORK/orders"
    start_broker "strandline.link.old.bootstrap.servers=$SOURCE" || { tail "$WORK/broker.log"; return 1; }
    local -x STRANDLINE_HTTP=127.0.0.1:$HTTP_PORT
    check "link-kafka2: Kafka starts, and creates a topic" wait_for expect 'partition 2, leader [0-9]' kcat -b "$SOURCE" -L -t orders
    check "link-kafka2: records are written" write_numbered_orders 1 3000
    for client in java librdkafka; do
        check "link-kafka2: a group of $client reads a part" consumed_by $client "$SOURCE" 1000
    done
    launch running read_steadily "$SOURCE"
    check "link-kafka2: a third group keeps running" wait_for has_lines "$WORK/read.running" 3000
    check "link-kafka2: create" "${link[@]}" create old --topics orders
    for client in java librdkafka; do
        check "link-kafka2: the group of $client is exact" wait_for expect "group $client: exact" "${link[@]}" status
    done
    check "link-kafka2: the running group is followed" wait_for expect 'group running: followed' "${link[@]}" status
    check "link-kafka2: more records are written" write_numbered_orders 3001 4000
    check "link-kafka2: the running group reads them" wait_for has_lines "$WORK/read.running" 4000
    check "link-kafka2: it is still followed" expect 'group running: followed' "${link[@]}" status
    check "link-kafka2: it stops" finish running
    check "link-kafka2: records are written that no group has read" write_numbered_orders 4001 5000
    check "link-kafka2: it becomes exact" wait_for expect 'group running: exact' "${link[@]}" status
    check "link-kafka2: the same records are at the same offsets" wait_for is_mirrored orders
    check "link-kafka2: verify" expect '^orders: 5000 equal record' "${link[@]}" verify old
    check "link-kafka2: promote" expect '^orders +promoted +3 +5000 ' "${link[@]}" promote old
    sort "$WORK/orders" >"$WORK/all"
    for client in java librdkafka; do
        check "link-kafka2: the group of $client reads the rest here" consumed_by $client "$BOOTSTRAP" 4000
    done
    launch running read_steadily "$BOOTSTRAP"
    check "link-kafka2: the third group reads the rest here" wait_for has_lines "$WORK/read.running" 5000
    check "link-kafka2: it stops again" finish running
    for client in java librdkafka running; do
        check "link-kafka2: the group $client has skipped and repeated nothing" same_lines "$WORK/all" "$WORK/read.$client"
    done
    check "link-kafka2: Kafka has lasted" finish kafka2 KILL
    check "link-kafka2: ZooKeeper has lasted" finish zookeeper KILL
    check "link-kafka2: Strandline stops cleanly" stop_broker
    rm -rf "$WORK"/{data,kafka2,zookeeper,orders} "$WORK"/read.*
}

suite_link() {
    echo "--- a cluster link from $(cd "${SOURCE_JARS:-$CACHE/kafka}" && echo kafka_2.13-*.jar)"
    local tools=$WORK/tools round client kills=${KILLS:-1} total
    install_python_clients && start_both || return 1
    local topics=("$tools/kafka-topics.sh" --bootstrap-server "$SOURCE")
    check "link: Kafka starts" wait_for "${topics[@]}" --create --topic orders --partitions 100
    check "link: a topic for transactions" "${topics[@]}" --create --topic payments --partitions 1
    check "link: a topic for writes during the kills" "${topics[@]}" --create --topic orders-steady --partitions 3
    check "link: a compacted topic" "${topics[@]}" --create --topic orders-by-key --partitions 1 --config cleanup.policy=compact \
        --config segment.bytes=1048576 --config min.cleanable.dirty.ratio=0.01
    seq 1 12000 | awk '{printf "%d:%01000d\n", $1 % 1000 ? $1 % 50 : $1, $1}' >"$WORK/keyed"
    check "link: keys are written" kcat -b "$SOURCE" -P -t orders-by-key -K : -X batch.num.messages=40 -l "$WORK/keyed"
    check "link: every codec is written, and a transaction is aborted" write_orders 0
    echo '{"partitions":[{"topic":"payments","partition":0,"offset":2}],"version":1}' >"$WORK/gone"
    check "link: a log starts above 0" "$tools/kafka-delete-records.sh" --bootstrap-server "$SOURCE" --offset-json-file "$WORK/gone"
    check "link: Kafka compacts" wait_for is_compacted

    check "link: the dry run" expect '^orders +100 +10000 +[0-9.]+ KiB +-' printed 'create.* --dry-run'
    check "link: create" expect '^4 topic' printed "create.*'\$"
    launch steady write_steadily
    for round in $(seq "$kills"); do
        launch "writer-$round" write_orders "$round"
        check "link: kill -9 of Strandline" killed
        check "link: Strandline starts again" start_broker "$LINK_SETTINGS"
        check "link: the writer ends" wait_for not lives "writer-$round"
        check "link: kill -9 of Kafka" not stop_node 1 KILL
        jvm -cp "${SOURCE_JARS:-$CACHE/kafka}/*" kafka.Kafka "$WORK/linked.properties" >>"$WORK/linked.log" 2>&1 &
        CLUSTER_PIDS[1]=$!
        check "link: Kafka starts again" wait_for expect '^payments:0:' "$tools/kafka-get-offsets.sh" --bootstrap-server "$SOURCE" --topic payments
    done
    check "link: more is written" write_orders last
    check "link: the steady writer has lasted" finish steady KILL
    for client in java librdkafka; do
        check "link: a group of $client reads a part" consumed_by $client "$SOURCE" 7000
    done
    check "link: each key has the same last record at the same offset" wait_for has_same_last_records
    for round in orders payments orders-steady; do
        check "link: $round has the same records at the same offsets" wait_for is_mirrored $round
    done
    check "link: status" wait_for expect 'group java: exact' printed status
    check "link: verify" expect '^payments: [0-9]+ equal record\(s\); 0 offset' printed verify
    check "link: ACLs" expect 'the source has no authorizer' printed acls
    round=$SECONDS
    check "link: promote" expect '^orders +promoted +100 ' printed 'promote old$'
    echo "        the promotion took about $((SECONDS - round)) s"
    total=$(wc -l <"$WORK/orders")
    cut -d: -f2 "$WORK/orders" | sort >"$WORK/all"
    for client in java librdkafka; do
        check "link: the group of $client reads the rest here" consumed_by $client "$BOOTSTRAP" $((total - 7000))
        check "link: it has skipped and repeated nothing" same_lines "$WORK/all" "$WORK/read.$client"
    done
    check "link: transactional producers continue here" "$CACHE/python-newest/bin/python" "$COMPAT/ecosystem/aborted.py" "$BOOTSTRAP" payments
    check "link: nothing was written to Kafka" expect '^__consumer_offsets __transaction_state orders orders-by-key orders-steady payments $' \
        bash -c "${topics[*]} --list | tr '\n' ' '"
    check "link: a topic comes too late" "${topics[@]}" --create --topic orders-late
    check "link: promote then fails" wait_for not printed 'promote old$'
    check "link: it names the topic" says 'orders-late matches, but is not copied' printed 'promote old$'
    check "link: delete" printed delete
    check "link: a record" bash -c "echo intact | kcat -b $SOURCE -P -t orders-late"
    # Kafka serves a corrupt batch as it is.
    printf X | dd of="$WORK/linked/orders-late-0/00000000000000000000.log" bs=1 seek=68 conv=notrunc status=none
    check "link: another link" "$STRANDLINE" link create old --topics orders-late --http "127.0.0.1:$HTTP_PORT"
    check "link: a corrupt batch is named" wait_for says '^orders-late +active +1 +0 .*offset 0 is unusable' printed status
    stop_both
}

# The application is killed at the source, in a transaction and with unread input.
suite_link-streams() {
    echo "--- an exactly-once Kafka Streams application moves through a link"
    local begin=$((($(date +%s) - 7200) * 1000)) topic WAIT_SECONDS=120
    build_words && start_both || return 1
    local -x STRANDLINE_HTTP=127.0.0.1:$HTTP_PORT
    local link=("$STRANDLINE" link) repartition=exact-by-word-repartition
    for topic in words-lines exact-totals exact-minutes; do
        check "link-streams: $topic" wait_for "$WORK/tools/kafka-topics.sh" --bootstrap-server "$SOURCE" --create --topic $topic --partitions 4
    done
    BOOTSTRAP=$SOURCE words before exact exactly_once_v2
    check "link-streams: the application runs" wait_for grep -q 'state RUNNING' "$WORK/before.log"
    check "link-streams: create" "${link[@]}" create old --topics 'words-lines|exact-.*'
    check "link-streams: a mirror falls behind" wait_for "${link[@]}" pause old --topic $repartition
    BOOTSTRAP=$SOURCE check "link-streams: lines are written" feed_words "$begin" 0 30000
    BOOTSTRAP=$SOURCE check "link-streams: Streams deletes what it has read" wait_for words_are_done exact exactly_once_v2
    BOOTSTRAP=$SOURCE check "link-streams: all of it" wait_for repartition_is_purged exact exactly_once_v2
    check "link-streams: resume" "${link[@]}" resume old
    check "link-streams: that mirror skips the deleted records" wait_for expect '"skipped_offsets": ?[1-9]' "${link[@]}" status --json
    check "link-streams: and continues" expect "^$repartition +active" "${link[@]}" status
    BOOTSTRAP=$SOURCE check "link-streams: more lines are written" feed_words "$begin" 30000 150000
    check "link-streams: kill -9 of the application" finish before KILL
    BOOTSTRAP=$SOURCE check "link-streams: lines are written meanwhile" feed_words "$begin" 150000 160000
    # The abort of the open transaction cancels a promotion.
    check "link-streams: promote" wait_for "${link[@]}" promote old
    words after exact exactly_once_v2
    check "link-streams: it counts on" wait_for words_are_done exact exactly_once_v2
    check "link-streams: the counts are right" wait_for counted exact-totals totals "$begin" 160000
    check "link-streams: by the minute, too" wait_for counted exact-minutes minutes "$begin" 160000
    check "link-streams: each count is there once" counts_rise exact-totals
    check "link-streams: it has restored both stores" [ "$(grep -cE '^restored (totals|minutes) [0-3] [1-9]' "$WORK/after.log")" = 8 ]
    check "link-streams: the application stops" finish after
    stop_both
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
