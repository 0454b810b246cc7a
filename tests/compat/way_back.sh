#!/usr/bin/env bash
# One wave goes back to a secured Kafka, while the link still copies another topic. A part of `suite_migration`; sourced by `run`.
# shellcheck disable=SC2034 # The functions of lib.sh read these variables.

# committed_records BOOTSTRAP TOPIC: in the order of each partition, without offsets.
committed_records() {
    timeout 60 kcat -b "$1" -C -t "$2" -e -q -X isolation.level=read_committed -f '%p %T %k %h %s\n' | sort -s -n -k 1,1
}

# is_copied_back TOPIC COUNT
is_copied_back() {
    committed_records "$BOOTSTRAP" "$1" >"$WORK/expected" && [ "$(wc -l <"$WORK/expected")" = "$2" ] &&
        committed_records "$SOURCE" "$1" | cmp - "$WORK/expected"
}

# write_numbers BOOTSTRAP TOPIC FIRST LAST
write_numbers() {
    seq "$3" "$4" | sed "s/.*/&:$2 &/" | kcat -b "$1" -P -t "$2" -K : -X enable.idempotence=true
}

write_transactions() {
    "$CACHE/python-newest/bin/python" "$COMPAT/ecosystem/aborted.py" "$1" "$2"
}

# commit_at BOOTSTRAP GROUP TOPIC OPTION…
commit_at() {
    "$WORK/tools/kafka-consumer-groups.sh" --bootstrap-server "$1" --reset-offsets --execute --group "$2" --topic "${@:3}"
}

# unread_by BOOTSTRAP GROUP: the committed records after the group's offsets, by content.
unread_by() {
    local topic partition offset
    "$WORK/tools/kafka-consumer-groups.sh" --bootstrap-server "$1" --describe --group "$2" |
        awk -v group="$2" '$1 == group {print $2, $3, $4}' | sort | while read -r topic partition offset; do
        echo "$topic $partition"
        timeout 60 kcat -b "$1" -C -t "$topic" -p "$partition" -o "$offset" -e -q -X isolation.level=read_committed -f '%T %k %s\n'
    done
}

# continues_alike GROUP LINES
continues_alike() {
    unread_by "$BOOTSTRAP" "$1" >"$WORK/expected" && unread_by "$SOURCE" "$1" | diff - "$WORK/expected" &&
        [ "$(wc -l <"$WORK/expected")" = "$2" ]
}

# Writes 2 MB a second.
churn() {
    exec kcat -b "$SOURCE" -P -t live -X enable.idempotence=true < <(while seq -f %01000g 200; do sleep 0.1; done)
}

starts_after() {
    [ "$("$WORK/tools/kafka-get-offsets.sh" --bootstrap-server "$1" --topic "$2" --time earliest | cut -d: -f3)" -gt "$3" ]
}

# A group at the end of the live mirror gets the same offset on Kafka.
keeps_its_offset_in_the_live_topic() {
    commit_at "$BOOTSTRAP" tail live --to-latest && expect 'tail +live +0 +([0-9]+) +\1 +committed' "$@" --group tail
}

way_back_after_a_link() {
    echo "--- the way back after a link"
    local tools=$WORK/tools topic secured churning
    start_both || return 1
    # Kafka applies retention every five minutes by default.
    stop_node 1 KILL
    echo log.retention.check.interval.ms=1000 >>"$WORK/linked.properties"
    jvm -cp "$CACHE/kafka/*" kafka.Kafka "$WORK/linked.properties" >>"$WORK/linked.log" 2>&1 &
    CLUSTER_PIDS[1]=$!
    local create=("$tools/kafka-topics.sh" --create --partitions 1 --bootstrap-server)
    local link=(env "STRANDLINE_HTTP=127.0.0.1:$HTTP_PORT" "$STRANDLINE" link)
    check "back: Kafka starts" wait_for "${create[@]}" "$SOURCE" --topic wave-large --config max.message.bytes=3000000
    check "back: a topic of three partitions" "$tools/kafka-topics.sh" --create --partitions 3 --bootstrap-server "$SOURCE" --topic wave-orders
    for topic in wave-payments stays; do
        check "back: the topic $topic" "${create[@]}" "$SOURCE" --topic $topic
        check "back: $topic ends in a marker" write_transactions "$SOURCE" $topic
    done
    check "back: a topic at its retention limit" "${create[@]}" "$SOURCE" --topic live --config segment.bytes=1048576 --config retention.bytes=20000000
    check "back: orders on Kafka" write_numbers "$SOURCE" wave-orders 1 3000
    check "back: small records on Kafka" write_numbers "$SOURCE" wave-large 1 10
    check "back: the link" "${link[@]}" create old --topics 'wave-.*|stays|live'
    for topic in wave-orders wave-payments wave-large stays; do
        check "back: the link copies $topic" wait_for is_mirrored $topic
    done
    churn &
    churning=$!
    for topic in wave-orders wave-payments wave-large; do
        check "back: $topic is promoted" "${link[@]}" promote old --topic $topic
    done

    # The producers start before the way back is prepared.
    check "back: orders on Strandline" write_numbers "$BOOTSTRAP" wave-orders 3001 5000
    check "back: transactions on Strandline" write_transactions "$BOOTSTRAP" wave-payments
    head -c 1500000 /dev/urandom | base64 -w 0 >"$WORK/large"
    check "back: a record of 2 MB" kcat -b "$BOOTSTRAP" -P -t wave-large -X message.max.bytes=3000000 "$WORK/large"
    check "back: a new topic" "${create[@]}" "$BOOTSTRAP" --topic wave-new
    check "back: its first records" write_numbers "$BOOTSTRAP" wave-new 1 500
    check "back: a name that MirrorMaker excludes by default" "${create[@]}" "$BOOTSTRAP" --topic wave-new.replica
    check "back: records under that name" write_numbers "$BOOTSTRAP" wave-new.replica 1 10

    sed -n 's/^strandline.link.old.//p' <<<"$LINK_SETTINGS" >"$WORK/kafka-client.properties"
    echo ssl.truststore.type=PEM >>"$WORK/kafka-client.properties"
    secured=$(sed -n 's/^bootstrap.servers=//p' "$WORK/kafka-client.properties")
    local between=(--from "$BOOTSTRAP" --to "$secured" --to-config "$WORK/kafka-client.properties" --execute)
    sed -e '/^kafka.bootstrap.servers=/d' -e "s/^strandline.bootstrap.servers=.*/strandline.bootstrap.servers=$BOOTSTRAP/" \
        -e 's/replication.factor=3/replication.factor=1/' -e 's/interval.seconds=[0-9]*/interval.seconds=2/' \
        "$ROOT/config/mirror-maker-back.properties" >"$WORK/wave.properties"
    sed 's/^/kafka./' "$WORK/kafka-client.properties" >>"$WORK/wave.properties"
    check "back: a mirror cannot go back" says 'still mirrors.*stays' "$STRANDLINE" migrate positions "${between[@]}" --topics '.*'
    check "back: the positions are written" expect 'Wrote 5 ' "$STRANDLINE" migrate positions "${between[@]}" --topics 'wave-.*'
    cp "$WORK/expect" "$WORK/positions"
    check "back: each is verified" [ "$(grep -c ' verified$' "$WORK/positions")" = 5 ]

    start_mirror_maker "$WORK/wave"
    check "back: the file names the missing step" wait_for grep -q 'run strandline migrate positions first' "$WORK/wave.log"
    stop_node 2
    sed -i "s/^topics=.*/$(grep '^topics=' "$WORK/positions")/" "$WORK/wave.properties"
    start_mirror_maker "$WORK/wave"
    WAIT_SECONDS=180 check "back: Kafka has each order once" wait_for is_copied_back wave-orders 5000
    check "back: Kafka has the committed transactions" wait_for is_copied_back wave-payments 4
    check "back: Kafka has the record of 2 MB" wait_for is_copied_back wave-large 11
    check "back: Kafka has all of the new topic" wait_for is_copied_back wave-new 500
    check "back: Kafka has the topic whose name ends in .replica" wait_for is_copied_back wave-new.replica 10
    check "back: MirrorMaker stops" stops_by_sigterm 2
    check "back: orders while MirrorMaker is down" write_numbers "$BOOTSTRAP" wave-orders 5001 6000
    start_mirror_maker "$WORK/wave"
    WAIT_SECONDS=180 check "back: a restart loses and repeats nothing" wait_for is_copied_back wave-orders 6000
    check "back: a topic while MirrorMaker runs" "${create[@]}" "$BOOTSTRAP" --topic wave-newer
    check "back: its first records" write_numbers "$BOOTSTRAP" wave-newer 1 500
    check "back: Kafka has all of that topic" wait_for is_copied_back wave-newer 500

    # Each run of three transactions takes six offsets, and the third of them is aborted.
    local groups=("$STRANDLINE" migrate groups "${between[@]}") name payments stays lines
    check "back: a group that had read to the end on Kafka" commit_at "$SOURCE" finished stays --to-latest
    while read -r name payments stays lines; do
        check "back: $name reads a topic that goes back" commit_at "$BOOTSTRAP" "$name" wave-payments --to-offset "$payments"
        check "back: $name reads a mirror" commit_at "$BOOTSTRAP" "$name" stays --to-offset "$stays"
        check "back: $name keeps its offset in the mirror" expect "$name +stays +0 +$stays +$stays +committed" "${groups[@]}" --group "$name"
        check "back: $name continues with the same records" continues_alike "$name" "$lines"
    done <<<$'early 1 2 6\npromoted 6 4 5\naborted 8 5 3\nfinished 12 6 2'
    check "back: retention deletes records of the live mirror" wait_for starts_after "$BOOTSTRAP" live 0
    check "back: a group of the live mirror" keeps_its_offset_in_the_live_topic "${groups[@]}"
    kill "$churning"
    check "back: the mirror was not copied back" is_mirrored stays
    check "back: MirrorMaker logs no error" complains_of_nothing "$WORK/wave.log"
    stop_node 2
    stop_both
}

signs_as_aws_does() {
    local signer=$CACHE/python-msk-signer
    [ -e "$signer/complete" ] || {
        rm -rf "$signer" && python3 -m venv "$signer" && "$signer/bin/pip" install -q aws-msk-iam-sasl-signer-python && touch "$signer/complete"
    } || return 1
    "$signer/bin/python" "$COMPAT/ecosystem/msk_iam.py" "$STRANDLINE"
}
