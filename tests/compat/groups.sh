# shellcheck shell=bash
# Consumer groups of KIP-848, share groups, streams groups and client metrics, with Java's clients on one broker. Kafka's tools and the
# built-in ones must print the same. Sourced by `run`.

suite_groups() {
    echo "--- group types and client metrics"
    start_broker group.streams.initial.rebalance.delay.ms=0 group.streams.min.heartbeat.interval.ms=500 || { tail "$WORK/broker.log"; return 1; }
    "$STRANDLINE" tools install "$WORK/tools" >/dev/null
    check "groups: a tiered topic" built_in topics --create --topic jobs --partitions 2 --config remote.storage.enable=true \
        --config segment.bytes=1048576 --config local.retention.bytes=1
    seq -f '%0999.0f' 6000 >"$WORK/jobs"
    check "groups: records" kcat -b "$BOOTSTRAP" -P -t jobs -X batch.size=50000 -X sticky.partitioning.linger.ms=0 -l "$WORK/jobs"
    check "groups: records leave the local disk" wait_for jobs_are_remote
    check_client_metrics
    check_consumer_group
    check_share_group
    check_dead_letters
    check_streams_group
    check_streams_instances
    check "groups: all types are listed" both_print groups GroupsCommand --list
    check "groups: the broker stops" stop_broker
    rm -rf "$WORK/data"
    check_poison_record
}

check_poison_record() {
    local node
    local -x NODE_PROPERTIES=share.coordinator.state.topic.num.partitions=3
    check "poison record: three brokers" start_cluster
    TOOL_SECONDS=900 check "poison record: Java's share consumer accepts every other record" \
        kafka "$COMPAT/ecosystem/Poison.java" "$BOOTSTRAP" "${ROUNDS:-4}"
    for node in 1 2 3; do
        check "poison record: node $node stops" stop_node $node
    done
    rm -rf "$WORK"/node?
}

built_in() {
    "$WORK/tools/kafka-$1.sh" --bootstrap-server "$BOOTSTRAP" "${@:2}"
}

java_tool() {
    kafka "org.apache.kafka.tools.$1" --bootstrap-server "$BOOTSTRAP" "${@:2}"
}

# both_print TOOL CLASS ARGUMENT…: both print the same lines, in any order.
both_print() {
    built_in "$1" "${@:3}" >"$WORK/built-in.out" && java_tool "${@:2}" >"$WORK/java.out" && grep -q . "$WORK/java.out" &&
        diff <(sed 's/ *$//' "$WORK/built-in.out" | sort) <(without_assignor "$WORK/java.out" | sed 's/ *$//' | sort)
}

# Kafka 4.4's tool adds a column for the assignor of a streams group. It stays empty, because it needs StreamsGroupDescribe 1.
without_assignor() {
    awk '/^GROUP .*ASSIGNOR +STATE/ { from = index($0, "ASSIGNOR"); to = index($0, "STATE") }
        from { $0 = substr($0, 1, from - 1) substr($0, to) } 1' "$1"
}

jobs_are_remote() {
    [ "$(sum_of "$BOOTSTRAP" jobs earliest-local)" -gt 3000 ]
}

reads_all_jobs() {
    "$@" --topic jobs --max-messages 6000 --timeout-ms 60000 | sort | cmp - "$WORK/jobs"
}

exports() {
    curl -s "http://127.0.0.1:$HTTP_PORT/metrics" | grep -E "$1"
}

check_client_metrics() {
    check "client metrics: a subscription" java_tool ClientMetricsCommand --alter --name readers --interval 1000 \
        --metrics org.apache.kafka.consumer. --match client_software_name=apache-kafka-java
    check "client metrics: list" both_print client-metrics ClientMetricsCommand --list
    check "client metrics: describe" both_print client-metrics ClientMetricsCommand --describe --name readers
}

check_consumer_group() {
    local tool=(consumer-groups consumer.group.ConsumerGroupCommand) view
    local consumer=(consumer.ConsoleConsumer --group readers --from-beginning --command-property group.protocol=consumer)
    check "consumer group: every record" reads_all_jobs java_tool "${consumer[@]}"
    launch member jvm -cp "${KAFKA_JARS:-$CACHE/kafka}/*" "org.apache.kafka.tools.${consumer[0]}" --bootstrap-server "$BOOTSTRAP" "${consumer[@]:1}" --include 'job.*'
    check "consumer group: a member" wait_for expect 'jobs:0,1 .* jobs:0,1' built_in consumer-groups --describe --group readers --members --verbose
    check "client metrics: the member's are exported" wait_for exports '^kafka_client_consumer_.*client_software_name="apache-kafka-java"'
    for view in --offsets --members --state; do
        check "consumer group: describe $view" both_print "${tool[@]}" --describe --group readers $view --verbose
    done
    check "consumer group: list" both_print "${tool[@]}" --list --type consumer --state
    check "consumer group: a valid pattern" both_print "${tool[@]}" --validate-regex 'job.*'
    check "consumer group: the member stops" finish member
}

check_share_group() {
    local tool=(share-groups consumer.group.ShareGroupCommand) view
    check "share group: from the start" built_in configs --alter --entity-type groups --entity-name workers --add-config share.auto.offset.reset=earliest
    check "share group: every record, in Java" reads_all_jobs java_tool consumer.ConsoleShareConsumer --group workers
    check "share group: no lag" wait_for not exports '^kafka_sharegroup_lag.* [1-9]'
    check "share group: a dry run" both_print "${tool[@]}" --reset-offsets --group workers --topic jobs --to-earliest --dry-run
    check "share group: a reset" both_print "${tool[@]}" --reset-offsets --group workers --topic jobs --to-earliest --execute
    check "share group: no reset of all groups" not built_in share-groups --reset-offsets --all-groups --all-topics --to-latest --execute
    check "share group: a time before 1970" expect 'jobs +1 +0' built_in share-groups --reset-offsets --group workers --topic jobs \
        --to-datetime 1960-01-01T00:00:00.000 --dry-run
    check "share group: an invalid topic" not built_in console-share-consumer --topic 'a b' --timeout-ms 1000
    check "share group: lag" exports '^kafka_sharegroup_lag.* [1-9]'
    check "share group: every record, with the built-in tool" reads_all_jobs built_in console-share-consumer --group workers
    launch member jvm -cp "${KAFKA_JARS:-$CACHE/kafka}/*" org.apache.kafka.tools.consumer.ConsoleShareConsumer --bootstrap-server "$BOOTSTRAP" --group workers --topic jobs
    check "share group: a member" wait_for expect 'jobs:0,1' built_in share-groups --describe --group workers --members
    for view in --offsets --members --state; do
        check "share group: describe $view" both_print "${tool[@]}" --describe --group workers $view
        check "share group: describe $view --verbose" both_print "${tool[@]}" --describe --group workers $view --verbose
    done
    check "share group: list" both_print "${tool[@]}" --list --state
    check "share group: no deletion with a member" says 'not EMPTY' java_tool "${tool[1]}" --delete --group workers
    check "share group: the member stops" finish member
    check "share group: it has read nothing again" not grep -q '^000' "$WORK/member.log"
    check "share group: its offsets are deleted" expect 'jobs +Successful' java_tool "${tool[1]}" --delete-offsets --group workers --topic jobs
    check "share group: it is deleted" expect 'successful' java_tool "${tool[1]}" --delete --group workers
}

check_dead_letters() {
    local key=errors.deadletterqueue
    check "dead letters: a topic" built_in topics --create --topic dlq.jobs --config $key.group.enable=true
    check "dead letters: a group" kafka kafka.admin.ConfigCommand --bootstrap-server "$BOOTSTRAP" --alter --group picky \
        --add-config share.auto.offset.reset=earliest,$key.topic.name=dlq.jobs,$key.copy.record.enable=true
    check "dead letters: Java rejects every record" reads_all_jobs java_tool consumer.ConsoleShareConsumer --group picky --reject
    check "dead letters: each has its record" reads_all_dead_letters
}

reads_all_dead_letters() {
    java_tool consumer.ConsoleConsumer --topic dlq.jobs --from-beginning --max-messages 6000 --timeout-ms 60000 | sort | cmp - "$WORK/jobs"
}

check_streams_instances() {
    check "streams instances: a topic" built_in topics --create --topic keys --partitions 12
    check "streams instances: standbys" built_in configs --alter --group tables \
        --add-config streams.num.standby.replicas=1,streams.heartbeat.interval.ms=500
    check "streams instances: queries find every key, and tasks go to their standbys" \
        timeout 600 java -Xmx512m -Dorg.slf4j.simpleLogger.defaultLogLevel=error -cp "$CACHE/streams/*" "$COMPAT/ecosystem/Instances.java" "$BOOTSTRAP" "$WORK/tables" tables keys
}

check_streams_group() {
    local tool=(streams-groups streams.StreamsGroupCommand) view
    check "streams group: the application is built" build_words
    launch member jvm -Dgroup.protocol=streams -cp "$CACHE/streams/*:$WORK/classes" Words count "$BOOTSTRAP" "$WORK/counter.state" counter exactly_once_v2 jobs
    check "streams group: every record is counted" wait_for reaches "$BOOTSTRAP" counter-totals 6000
    check "streams group: it is idle" wait_for is_idle counter streams jobs 2
    for view in --offsets --members --state; do
        check "streams group: describe $view" both_print "${tool[@]}" --describe --group counter $view
        check "streams group: describe $view --verbose" both_print "${tool[@]}" --describe --group counter $view --verbose
    done
    check "streams group: list" both_print "${tool[@]}" --list --state
    check "streams group: lag" exports '^kafka_consumergroup_lag\{group="counter"'
    check "streams group: the member stops" finish member
    check "streams group: it is empty" wait_for expect Empty built_in streams-groups --list --state
    check "streams group: a dry run" both_print "${tool[@]}" --reset-offsets --group counter --input-topic jobs --to-earliest --dry-run
    check "streams group: a mistyped group is not created" says 'not part of the group' built_in streams-groups --reset-offsets --group typo \
        --input-topic jobs --to-latest --execute
    check "streams group: it is deleted" built_in streams-groups --delete --group counter --delete-all-internal-topics
    check "streams group: its internal topics are deleted" not expect 'changelog|repartition' built_in topics --list
}
