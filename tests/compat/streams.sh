# Kafka Streams on three brokers: the words of the corpus are counted exactly once, while brokers and an instance die. The input is in
# the cold tier. Sourced by `run`.

# The sessions of streams groups are as short as those that classic members ask for.
STREAMS_SESSIONS="group.streams.min.session.timeout.ms=10000
group.streams.session.timeout.ms=10000
group.streams.min.heartbeat.interval.ms=1000
group.streams.heartbeat.interval.ms=1000"

suite_streams() {
    JOBS=streams suite_ecosystem || FAILED=$((FAILED + 1))
    suite_smoke || FAILED=$((FAILED + 1))
    PROTOCOL=classic suite_words || FAILED=$((FAILED + 1))
    PROTOCOL=streams suite_words
}

# Kafka's own smoke test of Streams: its driver writes numbers and checks every aggregate, while a broker and an instance die.
suite_smoke() {
    local run guarantee protocol topic name node WAIT_SECONDS=600 NODE_PROPERTIES=$STREAMS_SESSIONS
    install_jars streams streams || { echo "FAILED  streams: its jars could not be had"; return 1; }
    "$STRANDLINE" tools install "$WORK/tools" >/dev/null
    for run in ${RUNS:-at_least_once/classic exactly_once_v2/classic exactly_once_v2/streams}; do
        guarantee=${run%/*} protocol=${run#*/}
        echo "--- Kafka's smoke test of Streams, $run"
        start_cluster || { tail -n 5 "$WORK"/node*.log; return 1; }
        for topic in data fk echo max min min-suppressed min-raw sws-raw sws-suppressed sum dif cnt avg wcnt tagg; do
            "$WORK/tools/kafka-topics.sh" --bootstrap-server "$BOOTSTRAP" --create --topic $topic --partitions 3 --config min.insync.replicas=2 >/dev/null || return 1
        done
        for name in one two; do
            printf '%s\n' "bootstrap.servers=$BOOTSTRAP" "processing.guarantee=$guarantee" "state.dir=$WORK/smoke-$name.state" auto.offset.reset=earliest \
                "group.protocol=$protocol" commit.interval.ms=1000 session.timeout.ms=10000 >"$WORK/smoke-$name.properties"
            launch smoke-$name jvm -cp "$CACHE/streams/*" org.apache.kafka.streams.tests.StreamsSmokeTest "$WORK/smoke-$name.properties" process
            check "smoke: instance $name runs" wait_for grep -q -- '-> RUNNING' "$WORK/smoke-$name.log"
        done
        wait_for midnight_is_far
        launch smoke-driver jvm -cp "$CACHE/streams/*" "$COMPAT/ecosystem/Smoke.java" "$BOOTSTRAP" "$guarantee" "$WORK/smoke-idle"
        check "smoke: records are processed" wait_for reaches "$BOOTSTRAP" echo 500
        check "smoke: kill -9 of node 2" not stop_node 2 KILL
        check "smoke: more records are processed" wait_for reaches "$BOOTSTRAP" echo 1500
        start_node 2
        # At least once, a killed instance counts records twice.
        check "smoke: an instance ends" finish smoke-one "$([ "$guarantee" = exactly_once_v2 ] && echo KILL || echo TERM)"
        check "smoke: all input is written" wait_for grep -qx generated "$WORK/smoke-driver.log"
        check "smoke: the application is idle" wait_for is_idle SmokeTest "$protocol" data 3
        touch "$WORK/smoke-idle"
        check "smoke: the driver ends" ends_well smoke-driver
        check "smoke: all results are right" expect '^SUCCESS$' grep -aE 'fail|FAIL|SUCCESS|^records|PROCESSED|DELIVERED' "$WORK/smoke-driver.log"
        check "smoke: the other instance stops" finish smoke-two
        for node in 1 2 3; do
            check "smoke: node $node stops when it is asked to" stop_node $node
        done
        rm -rf "$WORK"/node? "$WORK"/smoke-*
    done
}

# The application aggregates by windows of days, and the driver expects one window. A run over midnight fails, on Kafka too.
midnight_is_far() {
    [ $((EPOCHSECONDS % 86400)) -lt $((86400 - 400)) ]
}

# progress_of GROUP PROTOCOL: topic, committed offset and lag of each partition.
progress_of() {
    local tool=consumer
    [ "$2" = classic ] || tool=streams
    "$WORK/tools/kafka-$tool-groups.sh" --bootstrap-server "$BOOTSTRAP" --describe --group "$1" --offsets --verbose 2>/dev/null |
        awk -v group="$1" -v at="$([ $tool = streams ] && echo 4 || echo 5)" '$1 == group {print $2, $at, $7}'
}

# is_idle GROUP PROTOCOL TOPIC PARTITIONS: the input is consumed, and no position moves for five seconds.
is_idle() {
    progress_of "$1" "$2" >"$WORK/positions" && [ "$(grep -c "^$3 .* 0$" "$WORK/positions")" = "$4" ] &&
        sleep 5 && progress_of "$1" "$2" | cmp "$WORK/positions"
}

build_words() {
    install_jars streams streams && mkdir -p "$WORK/classes" && javac -cp "$CACHE/streams/*" -d "$WORK/classes" "$COMPAT/ecosystem/Words.java"
}

suite_words() {
    local tools=$WORK/tools corpus=$WORK/corpus megabytes=${MEGABYTES:-100} lines node at WAIT_SECONDS=$((600 + 5 * ${MEGABYTES:-100}))
    local PROTOCOL=${PROTOCOL:-streams}
    local NODE_PROPERTIES="$STREAMS_SESSIONS
remote.log.storage.system.enable=true
remote.log.manager.task.interval.ms=500
log.retention.check.interval.ms=1000
log.cleaner.backoff.ms=1000
strandline.remote.store.url=s3://strandline/streams-$PROTOCOL-$$
strandline.remote.store.endpoint=http://127.0.0.1:$MINIO_PORT
strandline.remote.store.access.key.id=strandline
strandline.remote.store.secret.access.key=strandline-secret
strandline.remote.store.create.bucket=true"
    echo "--- the words of $megabytes MB of text, counted while brokers die, group.protocol=$PROTOCOL"
    build_words || { echo "FAILED  streams: the application could not be built"; return 1; }
    check "words: a corpus" make_corpus "$corpus.all"
    head -c "${megabytes}000000" "$corpus.all" >"$corpus" && rm "$corpus.all"
    lines=$(LC_ALL=C grep -ac . "$corpus")
    start_cluster || { tail -n 5 "$WORK"/node*.log; return 1; }
    "$STRANDLINE" tools install "$tools" >/dev/null
    at=(--bootstrap-server "$BOOTSTRAP")
    check "words: a tiered topic" "$tools/kafka-topics.sh" "${at[@]}" --create --topic text --partitions 4 --replication-factor 3 --config min.insync.replicas=2 \
        --config remote.storage.enable=true --config segment.bytes=2097152 --config local.retention.bytes=1
    check "words: the result's topic" "$tools/kafka-topics.sh" "${at[@]}" --create --topic words-totals --partitions 4 --replication-factor 3 --config min.insync.replicas=2
    check "words: the text is written" kcat -b "$BOOTSTRAP" -P -t text -X acks=all -X linger.ms=20 -l "$corpus"
    check "words: every line is there" [ "$(sum_of "$BOOTSTRAP" text)" = "$lines" ]
    check "words: the text leaves the local disks" wait_for text_is_cold "$lines"
    counter one
    counter two
    check "words: two instances run" wait_for both_run
    check "words: the changelog has small segments" "$tools/kafka-configs.sh" "${at[@]}" --alter --entity-type topics --entity-name words-totals-changelog \
        --add-config segment.bytes=1048576,min.cleanable.dirty.ratio=0.1
    for node in 1 2 3; do
        check "words: $node of 6 parts are counted" wait_for counts_more_than $((lines * node / 6))
        check "words: kill -9 of node $node" not stop_node $node KILL
        check "words: they count on" wait_for counts_more_than "$(counted_lines)"
        start_node $node
        check "words: all replicas are in sync again" wait_for in_sync text 4
    done
    check "words: kill -9 of an instance" finish count-one KILL
    check "words: not all was counted then" [ "$(counted_lines)" -lt "$lines" ]
    check "words: all lines are counted" wait_for all_is_counted
    check "words: the counts are those of a program that reads the file" wait_for counts_are_true "$corpus"
    check "words: nothing was given twice" counts_rise words-totals
    check "words: the changelog is compacted" wait_for changelog_is_short
    check "words: the other instance stops" finish count-two
    echo "        $lines lines, $(wc -l <"$WORK/words") words; $(sum_of "$BOOTSTRAP" words-by-word-repartition) records went through the repartition topic, $(sum_of "$BOOTSTRAP" words-totals-changelog) through the changelog"
    for node in 1 2 3; do
        check "words: node $node stops when it is asked to" stop_node $node
    done
    rm -rf "$WORK"/node? "$corpus" "$WORK"/count-*
}

counter() {
    launch "count-$1" jvm -XX:TieredStopAtLevel=4 "-Dgroup.protocol=$PROTOCOL" -cp "$CACHE/streams/*:$WORK/classes" Words count "$BOOTSTRAP" "$WORK/count-$1.state" words exactly_once_v2 text
}

both_run() {
    grep -q 'state RUNNING' "$WORK/count-one.log" && grep -q 'state RUNNING' "$WORK/count-two.log"
}

text_is_cold() {
    [ "$(sum_of "$BOOTSTRAP" text earliest-local)" -gt $(($1 * 8 / 10)) ]
}

# Positions of the application in the text, added up.
counted_lines() {
    progress_of words "$PROTOCOL" | awk '$1 == "text" {n += $2} END {print n + 0}'
}

counts_more_than() {
    [ "$(counted_lines)" -gt "$1" ]
}

# Of the counts that went through the changelog, few are left, and every word has one.
changelog_is_short() {
    kcat -b "$BOOTSTRAP" -C -t words-totals-changelog -X isolation.level=read_committed -o beginning -e -q -f '%k\n' >"$WORK/changelog" || return 1
    [ "$(wc -l <"$WORK/changelog")" -lt $(($(sum_of "$BOOTSTRAP" words-totals-changelog) / 2)) ] &&
        cmp <(LC_ALL=C sort -u "$WORK/changelog") <(cut -d' ' -f1 "$WORK/words" | LC_ALL=C sort)
}

# The last entries of a partition of the repartition topic may be markers, which no position passes.
all_is_counted() {
    progress_of words "$PROTOCOL" | awk '{n++; if ($3 > ($1 == "text" ? 0 : 4)) late = 1} END {exit late || n != 8}'
}

# The last count of each word is that of the file.
counts_are_true() {
    kcat -b "$BOOTSTRAP" -C -t words-totals -o beginning -e -q -f '%k %s\n' | awk '{last[$1] = $2} END {for (w in last) print w, last[w]}' | LC_ALL=C sort >"$WORK/counted"
    [ -s "$WORK/words" ] || LC_ALL=C grep -aoE '[A-Za-z0-9_]+' "$1" | LC_ALL=C awk '{n[$1]++} END {for (w in n) print w, n[w]}' | LC_ALL=C sort >"$WORK/words"
    diff "$WORK/words" "$WORK/counted" | head -n 20
    cmp "$WORK/words" "$WORK/counted"
}
