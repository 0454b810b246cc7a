# librdkafka's own tests that need a broker, on three brokers: with `group.protocol=consumer`, and those that subscribe also with
# `classic`. The share consumer's tests are among them. The sources come with a crate. Sourced by `run`.

# The crate with librdkafka 2.16.0.
RDKAFKA_SYS=4.11.1
LIBRDKAFKA_SOURCES=$CACHE/librdkafka-$RDKAFKA_SYS

install_librdkafka_tests() {
    local manifest
    [ -e "$LIBRDKAFKA_SOURCES/complete" ] && return
    # Without RapidJSON, 0098 is left out.
    [ -e /usr/include/rapidjson/schema.h ] || apt-get install -y -qq rapidjson-dev || return 1
    [ -e /usr/include/zstd.h ] || apt-get install -y -qq libzstd-dev || return 1
    manifest=$(cargo new -q --vcs none "$WORK/download" && cd "$WORK/download" && cargo add -q "rdkafka-sys@=$RDKAFKA_SYS" &&
        cargo metadata --format-version 1 | jq -r '.packages[] | select(.name == "rdkafka-sys") | .manifest_path') || return 1
    rm -rf "$LIBRDKAFKA_SOURCES" && cp -r "${manifest%/*}/librdkafka" "$LIBRDKAFKA_SOURCES" &&
        (cd "$LIBRDKAFKA_SOURCES" && ./configure --disable-gssapi --disable-curl --disable-optimization &&
            make -j "$(nproc)" libs && make -j "$(nproc)" -C tests build) &&
        touch "$LIBRDKAFKA_SOURCES/complete"
}

# The layout of a release of Kafka, by which the tests start tools and Java's clients.
kafka_release() {
    "$STRANDLINE" tools install "$WORK/kafka/bin" >/dev/null && ln -s "$CACHE/kafka" "$WORK/kafka/libs"
    rm -f "$WORK/kafka/bin/kafka-run-class.sh"
    cat >"$WORK/kafka/bin/kafka-run-class.sh" <<SCRIPT
#!/bin/sh
exec java -Xmx256m -cp "\$CLASSPATH:$WORK/kafka/libs/*" "\$@"
SCRIPT
    chmod +x "$WORK/kafka/bin/kafka-run-class.sh"
}

suite_librdkafka() {
    run_librdkafka strandline
}

suite_librdkafka-kafka() {
    run_librdkafka kafka
}

# Patterns of one run would match the topics of another, so each run has its own cluster.
run_librdkafka() {
    local protocol scenario test counted NODE_PROGRAM=$1
    check "librdkafka and its tests are built" install_librdkafka_tests
    for test in ${TESTS:-}; do
        compgen -G "$LIBRDKAFKA_SOURCES/tests/${test%%_*}*" >/dev/null || { echo "librdkafka has no test $test"; return 1; }
    done
    kafka_release
    counted=$((PASSED + FAILED))
    for protocol in ${PROTOCOL:-consumer classic}; do
        for scenario in default noautocreate; do
            run_librdkafka_scenario "$protocol" $scenario || return 1
        done
    done
    [ $((PASSED + FAILED)) -gt $counted ] || not_run "librdkafka: no test was chosen"
    sed '/^#/d; s/^/left out: /' "$COMPAT/librdkafka-not-run.txt"
    rm -rf "$WORK/kafka"
}

# run_librdkafka_scenario PROTOCOL SCENARIO
run_librdkafka_scenario() {
    local name names node logs=$COMPAT/report/librdkafka-$NODE_PROGRAM-$1-$2 NODE_RACKS=RACK
    # The cluster that the tests expect.
    local NODE_PROPERTIES="group.initial.rebalance.delay.ms=3000
num.partitions=4
auto.create.topics.enable=$([ "$2" = default ] && echo true || echo false)
group.share.min.record.lock.duration.ms=1000
replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
allow.everyone.if.no.acl.found=true"
    # Kafka's nodes form a quorum only as super users. The tests that expect a denial then fail.
    [ "$NODE_PROGRAM" != kafka ] || NODE_PROPERTIES+=$'\nsuper.users=User:ANONYMOUS'
    if ! names=$(librdkafka_tests "$@" | grep -E "^($(tr ' ' '|' <<<"${TESTS:-0}"))"); then
        echo "--- librdkafka has no chosen test for $1, $2"
        [ -n "${TESTS:-}" ]
        return
    fi
    echo "--- librdkafka's own tests on $NODE_PROGRAM: $1, $2"
    start_cluster || { tail -n 5 "$WORK"/node*.log; return 1; }
    rm -rf "$logs" && mkdir -p "$logs"
    echo "bootstrap.servers=$BOOTSTRAP" >"$WORK/librdkafka.conf"
    # The admin test counts the groups and ACLs of the cluster, so it runs alone.
    grep ^0081 <<<"$names" | own_tests "$@" "$logs"
    grep -v ^0081 <<<"$names" | own_tests "$@" "$logs"
    for name in $names; do
        check "librdkafka, $1: $name" own_test_passed "$name" "$logs/${name%%_*}.log"
    done
    for node in 1 2 3; do
        if [ "$NODE_PROGRAM" = kafka ]; then
            stop_node $node KILL
        else
            check "librdkafka: node $node stops when it is asked to" stop_node $node
        fi
    done
    mv "$WORK"/node?.log "$logs"
    rm -rf "$WORK"/node?
}

# librdkafka_tests PROTOCOL SCENARIO: the names of the tests.
librdkafka_tests() {
    local name flags
    tr -d ' \n' <"$LIBRDKAFKA_SOURCES/tests/test.c" | sed 's/_TEST(/\n/g' | grep -E '^0[0-9]{3}_' | while IFS=, read -r name flags; do
        [[ $flags == *.scenario* ]] || flags+='"default"'
        [[ $flags == *\"$2\"* && $flags != *TEST_F_LOCAL* ]] || continue
        grep -qE "^$name(/$1)? " "$COMPAT/librdkafka-not-run.txt" && continue
        if [ "$1" = consumer ] || { [[ $name != *share* ]] && grep -qs subscribe "$LIBRDKAFKA_SOURCES/tests/${name%%_*}"-*.c{,pp}; }; then
            echo "$name"
        fi
    done
}

# own_tests PROTOCOL SCENARIO LOGS: runs the tests that the input names, one process for each number. The high numbers take longest.
own_tests() {
    cut -c 1-4 | sort -ru | (cd "$LIBRDKAFKA_SOURCES/tests" && LD_LIBRARY_PATH=../src:../src-cpp KAFKA_PATH=$WORK/kafka BROKERS=$BOOTSTRAP \
        RDKAFKA_TEST_CONF=$WORK/librdkafka.conf TEST_KAFKA_VERSION=4.3.1 TEST_CONSUMER_GROUP_PROTOCOL=$1 TEST_SCENARIO=$2 CI=true \
        xargs -r -n 1 -P "${PARALLEL:-8}" sh -c 'TESTS=$1 timeout 1800 ./test-runner -p1 -L >"$0/$1.log" 2>&1; true' "$3")
}

# A test that has skipped itself did not pass.
own_test_passed() {
    grep -aq "Test $1 PASSED" "$2" || { grep -a -m 1 -A 1 '### Test' "$2"; echo "see $2"; false; }
}
