# librdkafka's own tests of transactions and static members, on three brokers: 0098 reads what Java's producer and its own commit and
# abort, 0102 has static members, 0103 has its transactional producer. Their sources come with the crate that our tests link.
# Sourced by `run`.

install_librdkafka_tests() {
    local sources=$CACHE/librdkafka manifest
    [ -e "$sources/complete" ] && return
    # Without RapidJSON, 0098 is left out.
    [ -e /usr/include/rapidjson/schema.h ] || apt-get install -y -qq rapidjson-dev || return 1
    manifest=$(cd "$ROOT" && cargo metadata --format-version 1 --locked --all-features | jq -r '.packages[] | select(.name == "rdkafka-sys") | .manifest_path')
    rm -rf "$sources" && cp -r "${manifest%/*}/librdkafka" "$sources" &&
        (cd "$sources" && ./configure --disable-gssapi --disable-curl --disable-zstd && make -j "$(nproc)" libs && make -j "$(nproc)" -C tests build) &&
        touch "$sources/complete"
}

# The layout of a release of Kafka, by which the tests start Java's producer.
kafka_release() {
    mkdir -p "$WORK/kafka/bin" && ln -s "$CACHE/kafka" "$WORK/kafka/libs"
    cat >"$WORK/kafka/bin/kafka-run-class.sh" <<SCRIPT
#!/bin/sh
exec java -Xmx256m -cp "\$CLASSPATH:$WORK/kafka/libs/*" "\$@"
SCRIPT
    chmod +x "$WORK/kafka/bin/kafka-run-class.sh"
}

suite_librdkafka() {
    local name node
    # Kafka's default: 0102 counts on two members in the first generation.
    local NODE_PROPERTIES="group.initial.rebalance.delay.ms=3000"
    echo "--- librdkafka's own tests"
    check "librdkafka and its tests are built" install_librdkafka_tests
    start_cluster || { tail -n 5 "$WORK"/node*.log; return 1; }
    kafka_release
    echo "bootstrap.servers=$BOOTSTRAP" >"$WORK/librdkafka.conf"
    for name in ${TESTS:-0098_consumer_txn 0102_static_group_rebalance 0103_transactions}; do
        # A test that was left out did not pass.
        check "librdkafka: $name" expect "Test $name PASSED" own_test "$name"
    done
    for node in 1 2 3; do
        check "librdkafka: node $node stops when it is asked to" stop_node $node
    done
    rm -rf "$WORK"/node?
}

own_test() {
    (cd "$CACHE/librdkafka/tests" && LD_LIBRARY_PATH=../src:../src-cpp KAFKA_PATH=$WORK/kafka RDKAFKA_TEST_CONF=$WORK/librdkafka.conf BROKERS=$BOOTSTRAP TEST_KAFKA_VERSION=4.3.1 TESTS=$1 \
        timeout 900 ./test-runner -p1)
}
