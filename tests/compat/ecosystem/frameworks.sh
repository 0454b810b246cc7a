# shellcheck shell=bash
# Flink, Spark and Spring Kafka copy a tiered topic while each of three brokers is killed in turn. Sourced by `ecosystem.sh`.

suite_frameworks() {
    echo "--- frameworks"
    local framework node
    # shellcheck disable=SC2034
    local WAIT_SECONDS=180 NODE_PROPERTIES="min.insync.replicas=2
transaction.state.log.num.partitions=6
remote.log.storage.system.enable=true
remote.log.manager.task.interval.ms=500
log.retention.check.interval.ms=1000
strandline.remote.store.url=s3://strandline/frameworks
strandline.remote.store.endpoint=http://127.0.0.1:$MINIO_PORT
strandline.remote.store.access.key.id=strandline
strandline.remote.store.secret.access.key=strandline-secret
strandline.remote.store.create.bucket=true"
    start_cluster || { tail -n 5 "$WORK"/node*.log; return 1; }
    "$STRANDLINE" tools install "$WORK/tools" >/dev/null
    for framework in ${FRAMEWORKS:-flink spring spark}; do
        check "$framework: it is installed" "install_$framework"
        copies_while_brokers_die "$framework"
    done
    for node in 1 2 3; do
        check "frameworks: node $node stops when it is asked to" stop_node $node
    done
    rm -rf "$WORK"/node?
}

install_flink() {
    install_jars flink flink && javac -cp "$CACHE/flink/*" -d "$WORK/flink" "$COMPAT/ecosystem/FlinkCopy.java"
}

install_spring() {
    install_jars spring spring && javac -cp "$CACHE/spring/*" -d "$WORK/spring" "$COMPAT/ecosystem/SpringCopy.java"
}

install_spark() {
    local version=4.3.0
    install_jars spark spark || return
    [ -e "$CACHE/pyspark/$version" ] ||
        { python3 -m venv --clear "$CACHE/pyspark" && "$CACHE/pyspark/bin/pip" install -q "pyspark==$version" && touch "$CACHE/pyspark/$version"; }
}

start_framework() {
    case $1 in
    flink) launch flink jvm -cp "$CACHE/flink/*:$WORK/flink" FlinkCopy "$BOOTSTRAP" flink-in flink-out ;;
    spring) launch spring jvm -cp "$CACHE/spring/*:$WORK/spring" SpringCopy "$BOOTSTRAP" spring-in spring-out ;;
    spark)
        launch spark env SPARK_LOCAL_IP=127.0.0.1 "$CACHE/pyspark/bin/python" "$COMPAT/ecosystem/spark_copy.py" \
            "$BOOTSTRAP" spark-in "$WORK/spark-out" "$CACHE/spark"
        ;;
    esac
}

# feed_framework FRAMEWORK COUNT appends so many numbered values of 200 bytes.
feed_framework() {
    local written
    written=$(wc -l <"$WORK/$1.input")
    seq -f '%0199.0f' $((written + 1)) $((written + $2)) | tee -a "$WORK/$1.input" |
        kcat -b "$BOOTSTRAP" -P -t "$1-in" -X enable.idempotence=true -X batch.size=50000 -X sticky.partitioning.linger.ms=0
}

# The output has each value of the input once.
has_copied() {
    if [ "$1" = spark ]; then
        cat "$WORK"/spark-out/part-*
    else
        kcat -b "$BOOTSTRAP" -C -t "$1-out" -o beginning -e -q -X isolation.level=read_committed
    fi | LC_ALL=C sort | cmp - "$WORK/$1.input"
}

begins_in_the_bucket() {
    [ "$(sum_of "$BOOTSTRAP" "$1" earliest-local)" -gt 20000 ]
}

copies_while_brokers_die() {
    local name=$1 node topic
    for topic in "$name-in" "$name-out"; do
        check "$name: a tiered topic, $topic" "$WORK/tools/kafka-topics.sh" --bootstrap-server "$BOOTSTRAP" --create --topic "$topic" --partitions 3 \
            --config remote.storage.enable=true --config segment.bytes=1048576 --config local.retention.bytes=1
    done
    : >"$WORK/$name.input"
    check "$name: the history is written" feed_framework "$name" 40000
    check "$name: most of it leaves the disks" wait_for begins_in_the_bucket "$name-in"
    start_framework "$name"
    check "$name: the history is copied" wait_for has_copied "$name"
    for node in 1 2 3; do
        check "$name: records are on their way" feed_framework "$name" 10000
        check "$name: kill -9 of node $node" not stop_node $node KILL
        check "$name: further records are written" feed_framework "$name" 2000
        check "$name: each record is copied once without node $node" wait_for has_copied "$name"
        start_node $node
        check "$name: the cluster is healthy again" wait_for "$STRANDLINE" cluster status --http "127.0.0.1:${HTTP_PORTS[$node]}"
    done
    check "$name: it still runs, and stops" finish "$name"
    check "$name: the copy is exact in the end" has_copied "$name"
}
