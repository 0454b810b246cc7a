# Transactions on three brokers: Kafka's own copier while brokers die and the level of the feature changes, Kafka's tools, and
# librdkafka. Sourced by `run`. The default run takes the short form: one broker dies, and a part of the tools is asked.

suite_transactions() {
    # Records in each partition of the input: more than the copiers can copy while the faults last.
    local tools=$WORK/tools topic partition node at COPIED=40000
    local NODE_PROPERTIES="transaction.state.log.num.partitions=6
transaction.abort.timed.out.transaction.cleanup.interval.ms=1000"
    is_named transactions && COPIED=200000
    echo "--- transactions"
    start_cluster || { tail -n 5 "$WORK"/node*.log; return 1; }
    at=(--bootstrap-server "$BOOTSTRAP")
    "$STRANDLINE" tools install "$tools" >/dev/null
    for topic in input output; do
        check "transactions: a topic, $topic" "$tools/kafka-topics.sh" "${at[@]}" --create --topic $topic --partitions 3 --replication-factor 3 --config min.insync.replicas=2
    done
    for partition in 0 1 2; do
        seq 1 $COPIED | sed "s/\$/ of partition $partition/" >"$WORK/input.$partition"
        check "transactions: partition $partition is filled" kcat -b "$BOOTSTRAP" -P -t input -p $partition -X acks=all -l "$WORK/input.$partition"
    done
    copied_while_brokers_die
    transactions_are_shown
    check "transactions: the clients of Python are installed" install_python_clients
    check "transactions: confluent-kafka-python and librdkafka" values env PYTHONPATH="$COMPAT/newest" "$CACHE/python-newest/bin/python" "$COMPAT/transactions/confluent.py" "$BOOTSTRAP"
    is_named transactions && transactions_by_tools
    for node in 1 2 3; do
        check "transactions: node $node stops when it is asked to" stop_node $node
    done
    transactions_are_dumped
    rm -rf "$WORK"/node? "$WORK"/input.?
}

# copier PARTITION TRANSACTION_SIZE: Kafka's copier in the background. A third of its transactions is aborted.
copier() {
    launch "copier-$1" jvm -cp "${KAFKA_JARS:-$CACHE/kafka}/*" $T.TransactionalMessageCopier --broker-list "$BOOTSTRAP" --input-topic input --input-partition "$1" \
        --output-topic output --consumer-group copiers --transactional-id "copier-$1" --transaction-size "$2" --enable-random-aborts
}

# All copiers commit after this moment.
all_copy_on() {
    local partition before
    for partition in 0 1 2; do
        before=$(committed_by "$partition")
        wait_for commits_more_than "$partition" "$before" || return 1
    done
}

committed_by() {
    grep -o '"totalProcessed":[0-9]*' "$WORK/copier-$1.log" | tail -n 1 | cut -d: -f2
}

commits_more_than() {
    lives "copier-$1" && [ "$(committed_by "$1")" -gt "${2:-0}" ]
}

copied_while_brokers_die() {
    local partition node victims=2 features=($T.FeatureCommand --bootstrap-server "$BOOTSTRAP") WAIT_SECONDS=120
    is_named transactions && victims="2 3 1"
    for partition in 0 1 2; do
        copier $partition 20
    done
    check "transactions: Kafka's copiers copy" all_copy_on
    for node in $victims; do
        check "transactions: kill -9 of node $node" not stop_node $node KILL
        check "transactions: copying goes on" all_copy_on
        start_node $node
        check "transactions: all replicas are in sync again" wait_for in_sync output
    done
    check "transactions: the feature's level goes down" expect 'transaction.version was downgraded to 1' kafka "${features[@]}" downgrade --feature transaction.version=1
    check "transactions: copying goes on at the lower level" all_copy_on
    check "transactions: the feature's level goes up" expect 'transaction.version was upgraded to 2' kafka "${features[@]}" upgrade --feature transaction.version=2
    check "transactions: copying goes on at the higher level" all_copy_on
    for partition in 0 1 2; do
        check "transactions: kill -9 of copier $partition" finish "copier-$partition" KILL
    done
    # A copier asks for its position first; a transaction of the killed one would hold that back until it times out.
    for partition in 0 1 2; do
        launch "end-$partition" jvm -cp "${KAFKA_JARS:-$CACHE/kafka}/*" $T.TransactionsCommand --bootstrap-server "$BOOTSTRAP" forceTerminateTransaction --transactionalId "copier-$partition"
    done
    for partition in 0 1 2; do
        check "transactions: forceTerminateTransaction of copier $partition" ends_well "end-$partition"
    done
    for partition in 0 1 2; do
        check "transactions: what copier $partition has committed is a part of the input, in order" is_a_beginning $partition
    done
    for partition in 0 1 2; do
        copier $partition 2000
    done
    for partition in 0 1 2; do
        check "transactions: copier $partition copies the rest" copies_to_the_end $partition
        check "transactions: every value of partition $partition is there once, in order" cmp "$WORK/input.$partition" <(committed_values output $partition)
    done
    check "transactions: aborted records are in the log, too" [ "$(kcat -b "$BOOTSTRAP" -C -t output -o beginning -e -q -X isolation.level=read_uncommitted | wc -l)" -gt $((3 * COPIED)) ]
}

# A copier sends batches of 512 bytes, which takes minutes on a busy machine. So the deadline applies to each commit.
copies_to_the_end() {
    while lives "copier-$1"; do
        wait_for ends_or_commits "$1" "$(committed_by "$1")" || return 1
    done
    ends_well "copier-$1"
}

ends_or_commits() {
    not lives "copier-$1" || commits_more_than "$@"
}

# ends_well NAME: what `launch` has started ends by itself, with status 0.
ends_well() {
    wait_for not lives "$1" && wait "$(<"$WORK/$1.pid")" && rm "$WORK/$1.pid"
}

# in_sync TOPIC [PARTITIONS]
in_sync() {
    [ "$("$WORK/tools/kafka-topics.sh" --bootstrap-server "$BOOTSTRAP" --describe --topic "$1" | grep -cE 'Isr: [123],[123],[123]')" = "${2:-3}" ]
}

# committed_values TOPIC PARTITION: up to the last stable offset.
committed_values() {
    kcat -b "$BOOTSTRAP" -C -t "$1" -p "$2" -o beginning -e -q -X isolation.level=read_committed
}

# The output has as many values as the group's position says, and these are the first ones of the input.
is_a_beginning() {
    local position
    position=$("$WORK/tools/kafka-consumer-groups.sh" --bootstrap-server "$BOOTSTRAP" --describe --group copiers --offsets | awk -v p="$1" '$2 == "input" && $3 == p {print $4}')
    echo "partition $1: position $position"
    [ "$position" -gt 0 ] && cmp <(head -n "$position" "$WORK/input.$1") <(committed_values output "$1")
}

transactions_are_shown() {
    local at=(--bootstrap-server "$BOOTSTRAP")
    check "transactions list" expect '^copier-1 [123] [0-9]+ Complete(Commit|Abort)' spaced kafka $T.TransactionsCommand "${at[@]}" list
    check "transactions describe" expect '^[123] copier-2 [0-9]+ [0-9]+ Complete(Commit|Abort) 60000' spaced kafka $T.TransactionsCommand "${at[@]}" describe --transactional-id copier-2
    cp "$WORK/expect" "$WORK/theirs"
    local ours=$WORK/tools
    check "our transactions describe says the same" diff <(cut -d' ' -f1-7 "$WORK/theirs") <(spaced "$ours/kafka-transactions.sh" "${at[@]}" describe --transactional-id copier-2 | cut -d' ' -f1-7)
    check "transactions: a topic, ours" "$ours/kafka-topics.sh" "${at[@]}" --create --topic ours --partitions 1
    check "our producer-perf-test --transactional-id" expect '2000 records sent' "$ours/kafka-producer-perf-test.sh" "${at[@]}" --topic ours --num-records 2000 --record-size 100 \
        --throughput 4000 --transactional-id ours --transaction-duration-ms 50
    check "its transactions have markers" wait_for reaches "$BOOTSTRAP" ours 2002
    check "our transactions list" wait_for expect '^ours [123] [0-9]+ CompleteCommit' spaced "$ours/kafka-transactions.sh" "${at[@]}" list
    check "our console consumer --isolation-level" cmp "$WORK/input.0" <("$ours/kafka-console-consumer.sh" "${at[@]}" --topic output --partition 0 --offset earliest \
        --isolation-level read_committed --max-messages $COPIED --timeout-ms 30000 2>/dev/null)
}

# lacks PATTERN COMMAND…: the command succeeds and prints nothing that matches.
lacks() {
    local pattern=$1
    shift
    "$@" >"$WORK/lacks" 2>&1 || { cat "$WORK/lacks"; return 1; }
    not grep -E -- "$pattern" "$WORK/lacks"
}

# Kafka's tables have tabs and spaces between their columns; here there is one space.
spaced() {
    "$@" >"$WORK/spaced" 2>&1
    local status=$?
    tr -s '\t ' ' ' <"$WORK/spaced"
    return $status
}

# The long form: Kafka's other tools.
transactions_by_tools() {
    local at=(--bootstrap-server "$BOOTSTRAP") python=$CACHE/python-newest/bin/python start topic
    for topic in perf open; do
        check "transactions: a topic, $topic" "$WORK/tools/kafka-topics.sh" "${at[@]}" --create --topic $topic --partitions 1 --replication-factor 3
    done
    check "producer-perf-test --transactional-id" expect '20000 records sent' kafka $T.ProducerPerformance "${at[@]}" --topic perf --num-records 20000 --record-size 100 --throughput -1 --transactional-id perf --transaction-duration-ms 50
    check "console consumer --isolation-level read_committed" says 'Processed a total of 20000 messages' kafka $T.consumer.ConsoleConsumer "${at[@]}" --topic perf --from-beginning --isolation-level read_committed --timeout-ms 5000 --formatter-property print.value=false

    launch open "$python" "$COMPAT/transactions/open.py" "$BOOTSTRAP" open left-open
    check "transactions: one is open" wait_for grep -q '^open$' "$WORK/open.log"
    check "transactions list shows it" expect '^left-open [123] [0-9]+ Ongoing' spaced kafka $T.TransactionsCommand "${at[@]}" list
    check "transactions list --duration-filter leaves it out" lacks 'left-open' kafka $T.TransactionsCommand "${at[@]}" list --duration-filter 3600000
    check "transactions list --transactional-id-pattern" expect '^left-open' kafka $T.TransactionsCommand "${at[@]}" list --transactional-id-pattern 'left-.*'
    check "transactions describe shows its partition" expect 'left-open [0-9]+ [0-9]+ Ongoing [0-9]+ [0-9]+ [0-9]+ open-0' spaced kafka $T.TransactionsCommand "${at[@]}" describe --transactional-id left-open
    check "a committed reader sees nothing of it" [ -z "$(committed_values open 0)" ]
    check "transactions find-hanging: its coordinator knows it" lacks '^open ' spaced kafka $T.TransactionsCommand "${at[@]}" find-hanging --topic open --max-transaction-timeout 0
    start=$(spaced kafka $T.TransactionsCommand "${at[@]}" describe-producers --topic open --partition 0 | awk '$6 ~ /^[0-9]+$/ {print $6}')
    check "transactions describe-producers shows its start" [ "$start" = 0 ]
    check "transactions abort --start-offset" kafka $T.TransactionsCommand "${at[@]}" abort --topic open --partition 0 --start-offset 0
    check "transactions describe-producers shows none" expect ' None' spaced kafka $T.TransactionsCommand "${at[@]}" describe-producers --topic open --partition 0
    check "its producer is killed" finish open KILL
    check "transactions forceTerminateTransaction" kafka $T.TransactionsCommand "${at[@]}" forceTerminateTransaction --transactionalId left-open
    check "it is aborted" wait_for expect '^left-open [123] [0-9]+ (CompleteAbort|Empty)' spaced kafka $T.TransactionsCommand "${at[@]}" list
    check "transactions: nothing of it is left" [ -z "$(committed_values open 0)" ]
}

# A transaction that no coordinator knows holds back every committed reader, until it is found and aborted.
suite_hanging() {
    local at hanging node NODE_PROPERTIES=transaction.max.timeout.ms=1000
    echo "--- a transaction that hangs"
    start_cluster || { tail -n 5 "$WORK"/node*.log; return 1; }
    "$STRANDLINE" tools install "$WORK/tools" >/dev/null
    at=(--bootstrap-server "$BOOTSTRAP")
    hanging=($T.TransactionsCommand "${at[@]}" find-hanging --topic hanging --max-transaction-timeout 0)
    check "transactions: a topic, hanging" "$WORK/tools/kafka-topics.sh" "${at[@]}" --create --topic hanging --replica-assignment 1:2:3
    # The first question for a coordinator creates its topic.
    check "no coordinator knows the id" says 'could not be found' kafka $T.TransactionsCommand "${at[@]}" describe --transactional-id hangs
    # With verification, KIP-890, no transaction can hang.
    check "a batch without a transaction is refused" wait_for expect '^error (48|49)$' python3 "$COMPAT/transactions/hang.py" "127.0.0.1:${CLIENT_PORTS[1]}" hanging
    check "verification is switched off" kafka kafka.admin.ConfigCommand "${at[@]}" --alter --entity-type brokers --entity-default --add-config transaction.partition.verification.enable=false
    check "then it is taken" wait_for expect '^error 0$' python3 "$COMPAT/transactions/hang.py" "127.0.0.1:${CLIENT_PORTS[1]}" hanging
    echo later | kcat -b "$BOOTSTRAP" -P -t hanging -p 0 -X acks=all
    check "verification is switched on" kafka kafka.admin.ConfigCommand "${at[@]}" --alter --entity-type brokers --entity-default --delete-config transaction.partition.verification.enable
    check "a later record is held back" [ -z "$(committed_values hanging 0)" ]
    check "transactions find-hanging finds it" expect '^hanging 0 [0-9]+ 0 -1 0 ' spaced kafka "${hanging[@]}"
    check "our tool finds it, too" expect '^hanging 0 [0-9]+ 0 -1 0 ' spaced "$WORK/tools/kafka-transactions.sh" "${hanging[@]:1}"
    check "the transaction is not late yet" late_partitions_are 0
    # Kafka's margin is five minutes.
    WAIT_SECONDS=360 check "the metric of late transactions shows it" wait_for late_partitions_are 1
    check "transactions abort ends it" kafka $T.TransactionsCommand "${at[@]}" abort --topic hanging --partition 0 --start-offset 0
    check "transactions find-hanging finds none" lacks '^hanging ' spaced kafka "${hanging[@]}"
    check "the later record is there" [ "$(committed_values hanging 0)" = later ]
    check "no transaction is late any more" late_partitions_are 0
    for node in 1 2 3; do
        check "hanging: node $node stops when it is asked to" stop_node $node
    done
    rm -rf "$WORK"/node?
}

late_partitions_are() {
    expect "^kafka_server_replicamanager_partitionswithlatetransactionscount $1\$" curl -s "http://127.0.0.1:${HTTP_PORTS[1]}/metrics"
}

# files DIRECTORY PATTERN: files of node 1 that are not empty, with commas between them.
files() {
    find "$WORK/node1" -path "*/$1/$2" -size +0 | paste -sd,
}

# Kafka's reader finds nothing to complain of in our files, and understands both internal topics.
transactions_are_dumped() {
    check "dump-log --transaction-log-decoder" dumped '"transactionalId":"copier-0".*"transactionStatus":(4|"CompleteCommit")' "$(files '__transaction_state-*' '*.log')" --transaction-log-decoder
    check "dump-log --offsets-decoder" dumped '"group":"copiers","topic":"input"' "$(files '__consumer_offsets-*' '*.log')" --offsets-decoder
    check "dump-log of markers" dumped 'endTxnMarker: COMMIT' "$(files 'output-0' '*.log')" --print-data-log
    check "dump-log of aborted transactions" dumped 'producerId: [0-9]+ firstOffset: [0-9]+ lastOffset: [0-9]+' "$(files 'output-*' '*.txnindex')"
}
