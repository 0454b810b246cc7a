# Beside Apache Kafka: its verdict on compressed batches, the same requests to both, and what clients ask for.
# Sourced by `run`.

# Kafka's tools and other clients that ask for transactions and ACLs, with a topic's id, and about producers.
suite_asked() {
    echo "--- producers, transactions and ACLs"
    start_broker || { tail "$WORK/broker.log"; return 1; }
    local at=(--bootstrap-server "$BOOTSTRAP") id
    check "topics --create" kafka $T.TopicCommand "${at[@]}" --create --topic asked
    check "topics --describe" expect 'TopicId: ' kafka $T.TopicCommand "${at[@]}" --describe --topic asked
    id=$(sed -n 's/.*TopicId: \([^[:space:]]*\).*/\1/p' "$WORK/out" | head -n 1)
    check "topics --describe --topic-id" expect 'Topic: asked' kafka $T.TopicCommand "${at[@]}" --describe --topic-id "$id"
    check "an idempotent producer" expect '100 records sent' kafka $T.ProducerPerformance --topic asked --num-records 100 --record-size 10 --throughput -1 --producer-props "bootstrap.servers=$BOOTSTRAP" enable.idempotence=true
    check "transactions describe-producers" expect '^[0-9]+[[:space:]]+0[[:space:]]+-1[[:space:]]+99' kafka $T.TransactionsCommand "${at[@]}" describe-producers --topic asked --partition 0
    check "transactions find-hanging" kafka $T.TransactionsCommand "${at[@]}" find-hanging --broker-id 1
    check "transactions list" expect 'TransactionalId' kafka $T.TransactionsCommand "${at[@]}" list
    check "acls --list says that security is off" says 'SecurityDisabledException: No Authorizer is configured' kafka $T.AclCommand "${at[@]}" --list
    check "acls --add says that security is off" says 'SecurityDisabledException: No Authorizer is configured' kafka $T.AclCommand "${at[@]}" --add --allow-principal User:x --operation Read --topic asked
    check "a transactional producer of Java" expect '10 records sent' kafka $T.ProducerPerformance --topic asked --num-records 10 --record-size 10 --throughput -1 --transactional-id x --producer-props "bootstrap.servers=$BOOTSTRAP"
    check "clients of Python are installed" install_python_clients
    check "clients of Node are installed" install_node_client kafkajs
    check "clients of Go are built" bash -c "cd '$COMPAT/newest/go' && go build -o '$CACHE/bin/' ./asked"
    check "librdkafka asks for ACLs" "$CACHE/python-newest/bin/python" "$COMPAT/newest/asked.py" "$BOOTSTRAP"
    check "transactions of kafkajs" env NODE_PATH="$CACHE/node-kafkajs/node_modules" node "$COMPAT/newest/asked.js" "$BOOTSTRAP"
    check "transactions of Sarama and franz-go" "$CACHE/bin/asked" "$BOOTSTRAP"
    check "stops cleanly" stop_broker
    rm -rf "$WORK/data"
}

# Kafka's verdict on every form of a compressed batch is the one that our test is held to.
suite_compressed() {
    echo "--- compressed batches"
    python3 "$COMPAT/compressed/forms.py" >"$WORK/forms"
    check "Kafka's verdicts" bash -c "java -Xmx256m -cp '$CACHE/kafka/*' '$COMPAT/compressed/Verdicts.java' <'$WORK/forms' >'$WORK/verdicts'"
    cp "$ROOT/tests/fixtures/compressed-batches.jsonl" "$WORK/before"
    check "the table" python3 "$COMPAT/compressed/forms.py" "$WORK/verdicts"
    check "the table is the one that is tested" cmp "$WORK/before" "$ROOT/tests/fixtures/compressed-batches.jsonl"
}

# resets_alike KAFKA: kafka-consumer-groups --reset-offsets of what is not there says the same of both brokers, with the same
# status; our tool's first line is that of Kafka's tool, less the names of Java's exceptions.
resets_alike() {
    local reset=(--reset-offsets --to-earliest --group resetters --execute --topic) topic at said
    for at in "$BOOTSTRAP" "$1"; do
        kafka $T.TopicCommand --bootstrap-server "$at" --create --topic known || return 1
    done
    for topic in nowhere nowhere:0 known:7; do
        for at in "$BOOTSTRAP" "$1"; do
            kafka $T.consumer.group.ConsumerGroupCommand --bootstrap-server "$at" "${reset[@]}" $topic >"$WORK/reset.$at" 2>&1
            echo "status $?" >>"$WORK/reset.$at"
        done
        diff "$WORK/reset.$BOOTSTRAP" "$WORK/reset.$1" || return 1
        said=$("$STRANDLINE" kafka-consumer-groups --bootstrap-server "$BOOTSTRAP" "${reset[@]}" $topic 2>/dev/null) && return 1
        diff <(grep '^Error' <<<"$said") <(grep '^Error' "$WORK/reset.$1" | sed -E 's/java\.[A-Za-z.]*: org\.apache\.[A-Za-z.]*: //') || return 1
    done
}

# The same random requests to a broker and to Apache Kafka; REQUESTS and SEED choose.
suite_differential() {
    echo "--- the same requests to Strandline and to Kafka"
    local kafka_port part
    # One node must hold the internal topics, and no assignment may depend on a timer.
    local settings=(
        offsets.topic.num.partitions=3 transaction.state.log.num.partitions=3
        share.coordinator.state.topic.{num.partitions=3,replication.factor=1,min.isr=1}
        group.{consumer,share,streams}.assignment.interval.ms=0 group.streams.initial.rebalance.delay.ms=0
    )
    kafka_port=$(free_port)
    start_single_kafka peer "$kafka_port" "${settings[@]}" || { echo "Kafka did not start"; return 1; }
    start_broker "${settings[@]}" || { tail "$WORK/broker.log"; return 1; }
    wait_for bash -c "(: </dev/tcp/127.0.0.1/$kafka_port)"
    check "offsets of an unknown topic or partition are reset nowhere" resets_alike "127.0.0.1:$kafka_port"
    check "no difference that is not named" python3 "$COMPAT/differential/main.py" "$BOOTSTRAP" "127.0.0.1:$kafka_port" \
        --requests "${REQUESTS:-100000}" --seed "${SEED:-1}" --seconds "${SECONDS_AT_MOST:-3000}"
    install -D -m 644 "$WORK/out" "$COMPAT/report/differential.txt"
    while read -r part; do
        not_run "differential: $part"
    done < <(sed -n 's/^NOT RUN //p' "$WORK/out")
    kill "$KAFKA_PID"
    wait "$KAFKA_PID" 2>/dev/null
    check "stops cleanly" stop_broker
    rm -rf "$WORK/data" "$WORK/peer"
}
