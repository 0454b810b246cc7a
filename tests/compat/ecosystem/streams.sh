# Kafka Streams, at least once and exactly once: an instance is killed, another one restores its state from the changelogs.
# Sourced by `ecosystem.sh`.

# words INSTANCE APPLICATION GUARANTEE
words() {
    launch "$1" jvm -cp "$CACHE/streams/*:$WORK/classes" Words count "$BOOTSTRAP" "$WORK/$1.state" "$2" "$3"
}

feed_words() {
    (jvm -cp "$CACHE/streams/*:$WORK/classes" Words feed "$BOOTSTRAP" "$@")
}

# words_are_done APPLICATION GUARANTEE: the group has read all there is, repartition topic included. The last entries of a
# partition may be the markers of two producers' transactions, which no position passes.
words_are_done() {
    "$WORK/tools/kafka-consumer-groups.sh" --bootstrap-server "$BOOTSTRAP" --describe --group "$1" --offsets 2>/dev/null |
        awk -v group="$1" -v markers="$(markers "$2")" '$1 == group {n++; if ($6 > markers) late = 1} END {exit late || n != 8}'
}

markers() {
    [ "$1" = exactly_once_v2 ] && echo 2 || echo 0
}

# counted TOPIC WHICH BEGIN LINES: the last count of each word is the true one.
counted() {
    kcat -b "$BOOTSTRAP" -C -t "$1" -o beginning -e -q -f '%k %s\n' | awk '{last[$1] = $2} END {for (w in last) print w, last[w]}' | LC_ALL=C sort >"$WORK/counted"
    python3 "$COMPAT/ecosystem/words.py" "$2" "$3" "$4" | LC_ALL=C sort >"$WORK/true"
    diff "$WORK/true" "$WORK/counted" | head -n 20
    cmp "$WORK/true" "$WORK/counted"
}

job_streams() {
    local begin=$((($(date +%s) - 7200) * 1000))
    install_jars streams streams || { echo "FAILED  streams: its jars could not be had"; return 1; }
    mkdir "$WORK/classes"
    check "streams: the program is compiled" javac -cp "$CACHE/streams/*" -d "$WORK/classes" "$COMPAT/ecosystem/Words.java"
    check "streams: words-lines" "$WORK/tools/kafka-topics.sh" --bootstrap-server "$BOOTSTRAP" --create --topic words-lines --partitions 4
    words_are_counted words at_least_once "$begin" 0 30000 50000
    # Begins with all lines of the first application.
    words_are_counted exact exactly_once_v2 "$begin" 50000 60000 80000
}

# words_are_counted APPLICATION GUARANTEE BEGIN THERE FIRST SECOND: so many lines are there; the first instance counts up to FIRST, the
# second one up to SECOND.
words_are_counted() {
    local name=$1 guarantee=$2 begin=$3 there=$4 first=$5 second=$6 topic
    for topic in $name-totals $name-minutes; do
        check "streams, $guarantee: $topic" "$WORK/tools/kafka-topics.sh" --bootstrap-server "$BOOTSTRAP" --create --topic $topic --partitions 4
    done
    check "streams, $guarantee: lines are written" feed_words "$begin" "$there" "$first"
    words "$name-one" $name $guarantee
    check "streams, $guarantee: an instance runs" wait_for grep -q 'state RUNNING' "$WORK/$name-one.log"
    check "streams, $guarantee: it counts" wait_for words_are_done $name $guarantee
    check "streams, $guarantee: the counts are right" wait_for counted $name-totals totals "$begin" "$first"
    check "streams, $guarantee: by the minute, too" wait_for counted $name-minutes minutes "$begin" "$first"
    check "streams, $guarantee: records of the repartition topic are deleted" wait_for repartition_is_purged $name $guarantee
    check "streams, $guarantee: kill -9" finish $name-one KILL
    rm -rf "$WORK/$name-one.state"
    check "streams, $guarantee: lines are written meanwhile" feed_words "$begin" "$first" "$second"
    words "$name-two" $name $guarantee
    check "streams, $guarantee: an instance without state runs" wait_for grep -q 'state RUNNING' "$WORK/$name-two.log"
    check "streams, $guarantee: it counts" wait_for words_are_done $name $guarantee
    check "streams, $guarantee: it has restored both stores" [ "$(grep -cE '^restored (totals|minutes) [0-3] [1-9]' "$WORK/$name-two.log")" = 8 ]
    check "streams, $guarantee: the counts are right" wait_for counted $name-totals totals "$begin" "$second"
    check "streams, $guarantee: by the minute, too" wait_for counted $name-minutes minutes "$begin" "$second"
    check "streams, $guarantee: records of the repartition topic are deleted" wait_for repartition_is_purged $name $guarantee
    check "streams, $guarantee: nothing was thrown" not grep -E 'Exception|ERROR' "$WORK/$name-one.log" "$WORK/$name-two.log"
    check "streams, $guarantee: its changelog is compacted by its configuration" expect 'cleanup.policy=compact' "$WORK/tools/kafka-topics.sh" --bootstrap-server "$BOOTSTRAP" --describe --topic $name-totals-changelog
    [ $guarantee = at_least_once ] || check "streams, $guarantee: each count is there once" counts_rise $name-totals
    check "streams, $guarantee: the instance stops" finish $name-two
    echo "        restored: $(awk '/^restored/ {n[$2] += $4} END {print n["totals"] " records for totals, " n["minutes"] " for minutes"}' "$WORK/$name-two.log")," \
        "which have $(wc -l <"$WORK/counted") keys; $(sum_of "$BOOTSTRAP" $name-by-word-repartition earliest) of $(sum_of "$BOOTSTRAP" $name-by-word-repartition) records of the repartition topic are deleted"
}

# With exactly-once processing, a count is never given again, nor a smaller one.
counts_rise() {
    kcat -b "$BOOTSTRAP" -C -t "$1" -o beginning -e -q -f '%k %s\n' | awk '$2 <= last[$1] {print "again: " $0; again = 1} {last[$1] = $2} END {exit again}'
}

# repartition_is_purged APPLICATION GUARANTEE: all that is committed is deleted; markers may be left in each partition.
repartition_is_purged() {
    [ "$(sum_of "$BOOTSTRAP" "$1-by-word-repartition" earliest)" -ge $(($(sum_of "$BOOTSTRAP" "$1-by-word-repartition") - 4 * $(markers "$2"))) ]
}
