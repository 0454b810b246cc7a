# Shared by the scripts of all suites: where things are, how a broker is started and stopped.
# Everything that is downloaded or built goes to the directory of cache.sh and is reused.

ROOT="$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)"
COMPAT=$ROOT/tests/compat
export PYTHONPATH=$ROOT/tests/harness PYTHONDONTWRITEBYTECODE=1
# No suite may reach a developer's saved cluster.
export STRANDLINE_CONNECTION=none
unset STRANDLINE_COMMAND_CONFIG
source "$ROOT/tests/harness/cache.sh"
source "$ROOT/tests/harness/names.sh"
source "$ROOT/tests/harness/verdict.sh"
WORK="$(mktemp -d "${TMPDIR:-/tmp}/strandline-compat.XXXXXX")"
BROKER_PID=""
CLUSTER_PIDS=()
MINIO_PID=""
DOCKER_PID=""
STORE_PID=""

OWNER_PID=$BASHPID

cleanup() {
    # A child that gets a signal before its exec still has this trap.
    [ "$BASHPID" = "$OWNER_PID" ] || return
    [ -n "$BROKER_PID" ] && kill "$BROKER_PID" 2>/dev/null
    [ ${#CLUSTER_PIDS[@]} -gt 0 ] && kill "${CLUSTER_PIDS[@]}" 2>/dev/null
    [ -n "$MINIO_PID" ] && kill "$MINIO_PID" 2>/dev/null
    [ -n "$STORE_PID" ] && kill "$STORE_PID" 2>/dev/null
    [ -n "$DOCKER_PID" ] && kill "$DOCKER_PID" 2>/dev/null
    local file
    for file in "$WORK"/*.pid; do
        [ -e "$file" ] && kill "$(<"$file")" 2>/dev/null
    done
    wait 2>/dev/null
    mountpoint -q "$WORK/docker" && umount --lazy "$WORK/docker"
    rm -rf "$WORK"
}
trap cleanup EXIT

# Kafka 4.3.1's broker and tools as jars, from Maven Central.
install_kafka() {
    cmp -s "$COMPAT/pom.xml" "$CACHE/kafka.pom" && [ -d "$CACHE/kafka" ] && return
    rm -rf "$CACHE/kafka.part"
    (cd "$COMPAT" && mvn -q -B dependency:copy-dependencies -DoutputDirectory="$CACHE/kafka.part") || return 1
    rm -rf "$CACHE/kafka" && mv "$CACHE/kafka.part" "$CACHE/kafka" && cp "$COMPAT/pom.xml" "$CACHE/kafka.pom"
}

# MinIO's server; static, so that it runs in an empty container too. Without micromamba, Go builds it in some minutes.
install_minio() {
    [ -x "$CACHE/bin/minio" ] && return
    if command -v micromamba >/dev/null; then
        micromamba create -y -q -p "$WORK/minio-server" -c conda-forge minio-server &&
            install -D "$WORK/minio-server/bin/minio" "$CACHE/bin/minio"
    else
        CGO_ENABLED=0 GOBIN="$CACHE/bin" go install github.com/minio/minio@latest
    fi
}

# The newest clients of Python from PyPI. quixstreams asks for a librdkafka of its own choice, so it has an environment of
# its own. Installed clients are used again; remove the directory to install newer ones.
install_python_clients() {
    [ -e "$CACHE/python-newest/complete" ] || {
        rm -rf "$CACHE/python-newest" && python3 -m venv "$CACHE/python-newest" &&
            "$CACHE/python-newest/bin/pip" install -q confluent-kafka kafka-python && touch "$CACHE/python-newest/complete"
    } || return 1
    [ -e "$CACHE/python-quix/complete" ] || {
        rm -rf "$CACHE/python-quix" && python3 -m venv "$CACHE/python-quix" &&
            "$CACHE/python-quix/bin/pip" install -q quixstreams && touch "$CACHE/python-quix/complete"
    }
}

# A client of Node from npm.
install_node_client() {
    [ -e "$CACHE/node-$1/complete" ] || {
        mkdir -p "$CACHE/node-$1" && npm install --prefix "$CACHE/node-$1" --no-audit --no-fund "$1" && touch "$CACHE/node-$1/complete"
    }
}

# Runs one of Kafka's tools: class, then arguments.
kafka() {
    # Kafka 4.4 has moved this class.
    [[ $1 != kafka.admin.ConfigCommand || ${KAFKA_JARS:-} != */kafka44 ]] || set -- org.apache.kafka.tools.ConfigCommand "${@:2}"
    timeout "${TOOL_SECONDS:-120}" java -Xmx256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -cp "${KAFKA_JARS:-$CACHE/kafka}/*" \
        -Dorg.slf4j.simpleLogger.defaultLogLevel=error "$@"
}

# Formats the directories of an Apache Kafka node with the properties in $1.properties and starts it, logging to $1.log.
start_kafka() {
    kafka kafka.tools.StorageTool format -t AAAAAAAAQACAAAAAAAAAAg -c "$1.properties" >/dev/null 2>&1 || return 1
    java -Xmx512m -Xms256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -cp "${KAFKA_JARS:-$CACHE/kafka}/*" -Dorg.slf4j.simpleLogger.defaultLogLevel=error \
        kafka.Kafka "$1.properties" >>"$1.log" 2>&1 &
    KAFKA_PID=$!
}

# start_single_kafka NAME PORT [PROPERTY]…: a cluster of one Apache Kafka node in $WORK/NAME. MORE_LISTENERS begins with a comma.
start_single_kafka() {
    local controller_port
    controller_port=$(free_port)
    printf '%s\n' process.roles=broker,controller node.id=1 "controller.quorum.voters=1@127.0.0.1:$controller_port" \
        controller.listener.names=CONTROLLER "listeners=PLAINTEXT://127.0.0.1:$2,CONTROLLER://127.0.0.1:$controller_port${MORE_LISTENERS:-}" \
        "log.dirs=$WORK/$1" offsets.topic.replication.factor=1 offsets.topic.num.partitions=3 transaction.state.log.replication.factor=1 \
        transaction.state.log.min.isr=1 group.initial.rebalance.delay.ms=0 "${@:3}" >"$WORK/$1.properties"
    start_kafka "$WORK/$1"
}

# A port on which no process listens, each once in a run. The port lies below those that the kernel gives to outgoing
# connections: otherwise such a connection could take the port before its server starts, or while the server is down.
free_port() {
    local port
    until
        port=$((12000 + RANDOM % 20000))
        mkdir "$WORK/port-$port" 2>/dev/null && ! (: <"/dev/tcp/127.0.0.1/$port") 2>/dev/null
    do :; done
    echo "$port"
}

# Waits for a command to succeed; fails after 60 seconds, or WAIT_SECONDS.
wait_for() {
    local deadline=$((SECONDS + ${WAIT_SECONDS:-60}))
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -ge $deadline ] && return 1
        sleep 0.2
    done
}

start_minio() {
    MINIO_PORT=$(free_port)
    MINIO_UPDATE=off MINIO_ROOT_USER=strandline MINIO_ROOT_PASSWORD=strandline-secret \
        "$CACHE/bin/minio" server --quiet --address "127.0.0.1:$MINIO_PORT" "$WORK/minio" >"$WORK/minio.log" 2>&1 &
    MINIO_PID=$!
    wait_for curl -sf "http://127.0.0.1:$MINIO_PORT/minio/health/live"
}

# A Docker daemon: the one that runs, or one of our own for this run. Ours has a file system of its own: brokers in containers
# report how full their disk is, and the disk of this machine may be nearly full.
start_docker() {
    docker info >/dev/null 2>&1 && return
    [ "$(id -u)" = 0 ] && command -v dockerd >/dev/null || return 1
    truncate -s 1T "$WORK/docker.img" && mkfs.ext4 -q -T largefile -J size=64 "$WORK/docker.img" && mkdir "$WORK/docker" &&
        mount -o loop,noinit_itable "$WORK/docker.img" "$WORK/docker" || return 1
    dockerd --data-root "$WORK/docker" >"$WORK/dockerd.log" 2>&1 &
    DOCKER_PID=$!
    wait_for docker info
}

# launch_server LOG ARGUMENT… starts `strandline server` in the background; $! is its process id.
launch_server() {
    watch_log "$1"
    AWS_EC2_METADATA_DISABLED=true "$STRANDLINE" server "${@:2}" >>"$1" 2>&1 &
}

# Starts a broker on $WORK/data with MinIO as its cold tier; further arguments are properties. A prefix of the bucket belongs
# to one cluster, so new data have a new one.
start_broker() {
    [ -d "$WORK/data" ] || mktemp -u compat-XXXXXXXX >"$WORK/prefix"
    PORT=${PORT:-$(free_port)}
    HTTP_PORT=${HTTP_PORT:-$(free_port)}
    BOOTSTRAP="127.0.0.1:$PORT"
    cat >"$WORK/server.properties" <<CONFIG
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@localhost:9093
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://127.0.0.1:$PORT,CONTROLLER://127.0.0.1:0
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
log.dirs=$WORK/data
strandline.http.listener=127.0.0.1:$HTTP_PORT
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
group.initial.rebalance.delay.ms=0
remote.log.storage.system.enable=true
remote.log.manager.task.interval.ms=500
log.retention.check.interval.ms=1000
strandline.remote.store.url=s3://strandline/$(<"$WORK/prefix")
strandline.remote.store.endpoint=http://127.0.0.1:${STORE_PORT:-$MINIO_PORT}
strandline.remote.store.access.key.id=${STORE_KEY:-strandline}
strandline.remote.store.secret.access.key=${STORE_SECRET:-strandline-secret}
strandline.remote.store.create.bucket=true
CONFIG
    printf '%s\n' "$@" >>"$WORK/server.properties"
    launch_server "$WORK/broker.log" "$WORK/server.properties"
    BROKER_PID=$!
    wait_for "$STRANDLINE" health --http "127.0.0.1:$HTTP_PORT"
}

stop_broker() {
    kill -"${1:-TERM}" "$BROKER_PID"
    wait "$BROKER_PID" 2>/dev/null
    local status=$?
    BROKER_PID=""
    return $status
}

# Starts node $1 of the cluster whose ports are in CLIENT_PORTS and CONTROLLER_PORTS, with what NODE_PROPERTIES says beside.
# NODE_RACKS is the prefix of its rack. With NODE_PROGRAM=kafka, the node is Apache Kafka's.
start_node() {
    local id=$1 voters="" other
    for other in 1 2 3; do
        voters+="${voters:+,}$other@127.0.0.1:${CONTROLLER_PORTS[$other]}"
    done
    cat >"$WORK/node$id.properties" <<CONFIG
process.roles=broker,controller
node.id=$id
controller.quorum.voters=$voters
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://127.0.0.1:${CLIENT_PORTS[$id]},CONTROLLER://127.0.0.1:${CONTROLLER_PORTS[$id]}
log.dirs=$WORK/node$id/data,$WORK/node$id/more
strandline.http.listener=127.0.0.1:${HTTP_PORTS[$id]}
default.replication.factor=3
offsets.topic.replication.factor=3
offsets.topic.num.partitions=10
group.initial.rebalance.delay.ms=0
${NODE_RACKS:+broker.rack=$NODE_RACKS$id}
${NODE_PROPERTIES:-}
CONFIG
    if [ "${NODE_PROGRAM:-}" = kafka ]; then
        start_kafka "$WORK/node$id" && CLUSTER_PIDS[$id]=$KAFKA_PID
        return
    fi
    launch_server "$WORK/node$id.log" "$WORK/node$id.properties"
    CLUSTER_PIDS[$id]=$!
}

# Three brokers that are controllers too, without a cold tier.
start_cluster() {
    local id
    for id in 1 2 3; do
        CLIENT_PORTS[$id]=$(free_port)
        CONTROLLER_PORTS[$id]=$(free_port)
        HTTP_PORTS[$id]=$(free_port)
    done
    BOOTSTRAP="127.0.0.1:${CLIENT_PORTS[1]},127.0.0.1:${CLIENT_PORTS[2]},127.0.0.1:${CLIENT_PORTS[3]}"
    for id in 1 2 3; do
        start_node $id
    done
    for id in 1 2 3; do
        if [ "${NODE_PROGRAM:-}" = kafka ]; then
            WAIT_SECONDS=180 wait_for expect ' 3 brokers' kcat -L -b "127.0.0.1:${CLIENT_PORTS[$id]}" || return 1
        else
            wait_for "$STRANDLINE" health --http "127.0.0.1:${HTTP_PORTS[$id]}" || return 1
        fi
    done
}

# in_the_bucket TOPIC HTTP: the topic has segments there.
in_the_bucket() {
    "$STRANDLINE" tier status --topic "$1" --http "$2" --json | grep -qE '"remote_segments": ?[1-9]'
}

# Stops a node, or with a second argument sends it that signal; its exit status is the node's.
stop_node() {
    kill -"${2:-TERM}" "${CLUSTER_PIDS[$1]}"
    wait "${CLUSTER_PIDS[$1]}" 2>/dev/null
    local status=$?
    unset "CLUSTER_PIDS[$1]"
    return $status
}

# launch NAME COMMAND…: in the background, logging to $WORK/NAME.log; its id is in $WORK/NAME.pid.
launch() {
    local name=$1
    shift
    watch_log "$WORK/$name.log"
    "$@" >>"$WORK/$name.log" 2>&1 &
    echo $! >"$WORK/$name.pid"
}

# finish NAME [SIGNAL]: ends what `launch` has started, and waits for its end. Fails if it had ended by itself.
finish() {
    lives "$1" && kill -"${2:-TERM}" "$(<"$WORK/$1.pid")" && wait_for not lives "$1" && rm "$WORK/$1.pid"
}

# A dead process that nobody has waited for is none.
lives() {
    grep -qs '^State:[[:space:]]*[^ZX]' "/proc/$(<"$WORK/$1.pid")/status"
}

not() {
    ! "$@"
}

# expect PATTERN COMMAND…: the command succeeds and prints something that matches.
expect() {
    local pattern=$1
    shift
    "$@" >"$WORK/expect" 2>&1
    local status=$?
    cat "$WORK/expect"
    [ $status -eq 0 ] && grep -qE -- "$pattern" "$WORK/expect"
}

# says PATTERN COMMAND…: prints something that matches, whatever the exit status.
says() {
    local pattern=$1
    shift
    "$@" 2>&1 | tee "$WORK/says"
    grep -qE -- "$pattern" "$WORK/says"
}

# Jars that the pom.xml in ecosystem/$1 names, in $CACHE/$2.
install_jars() {
    [ "$CACHE/$2/complete" -nt "$COMPAT/ecosystem/$1/pom.xml" ] && return
    rm -rf "${CACHE:?}/$2" && (cd "$COMPAT/ecosystem/$1" && mvn -q -B dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory="$CACHE/$2") && touch "$CACHE/$2/complete"
}
