# shellcheck shell=bash
# shellcheck disable=SC2034  # tests/compat/guide/run reads the variables.
# Starts `strandline dev` or a shipped configuration for tests/compat/guide/run. Only node ids, addresses and paths are overridden.
#
#   dev                 `strandline dev`
#   NAME.properties     one broker with that file of config/
#   cluster             three nodes with server.properties, its cluster lines uncommented
#   roles               three nodes with controller.properties, three with broker.properties
#   compose             three nodes with container.properties and the environment of docker-compose.yml
CONFIGURATIONS=(dev dev.properties server.properties container.properties cluster roles compose)

is_configuration() {
    [[ " ${CONFIGURATIONS[*]} " == *" $1 "* ]]
}

# serve FILE KEY=VALUE…
serve() {
    local file=$1 overrides=() setting
    shift
    for setting in "$@"; do
        overrides+=(--override "$setting")
    done
    exec "$STRANDLINE" server "$file" "${overrides[@]}"
}

# voters PREFIX: the quorum, with node ids that begin with PREFIX.
voters() {
    local id
    for id in $(seq "$NODES"); do
        echo "$1$id@127.0.0.1:${CONTROLLER_PORTS[$id]}"
    done | paste -s -d ,
}

# Becomes broker $1 of $CONFIGURATION.
run_broker() {
    local id=$1 clients=127.0.0.1:${CLIENT_PORTS[$1]} http=127.0.0.1:${HTTP_PORTS[$1]} variable internal
    local own=("node.id=$id" "log.dirs=$WORK/node$id/data,$WORK/node$id/more" "strandline.http.listener=$http")
    local store=strandline.remote.store.url=file://$WORK/cold controller=CONTROLLER://127.0.0.1:${CONTROLLER_PORTS[$1]}
    local alone=("listeners=PLAINTEXT://$clients" "advertised.listeners=PLAINTEXT://$clients")
    local voting=("listeners=PLAINTEXT://$clients,$controller" "advertised.listeners=PLAINTEXT://$clients")
    voting+=("controller.quorum.voters=$(voters "")")
    case $CONFIGURATION in
        dev) exec "$STRANDLINE" dev --listen "$clients" --http "$http" --data "$WORK/node1" --remote "file://$WORK/cold" ;;
        dev.properties | server.properties) serve "$ROOT/config/$CONFIGURATION" "${own[@]}" "${alone[@]}" "$store" ;;
        container.properties) serve "$ROOT/config/$CONFIGURATION" "${own[@]}" "${voting[@]}" ;;
        cluster) serve "$WORK/cluster.properties" "${own[@]}" "${voting[@]}" "$store" ;;
        roles) serve "$ROOT/config/broker.properties" "${own[@]}" "${alone[@]}" "$store" "controller.quorum.voters=$(voters 10)" ;;
        compose)
            while read -r variable; do
                export "${variable?}"
            done < <(sed -n '/^x-environment:/,/^$/s/^  \(KAFKA_[A-Z_]*\): "\?\([^"]*\)"\?$/\1=\2/p' "$ROOT/docker-compose.yml" |
                grep -v _REMOTE_STORE_)
            internal=INTERNAL://127.0.0.1:${INTERNAL_PORTS[$id]}
            serve "$ROOT/config/container.properties" "${own[@]}" "$store" "controller.quorum.voters=$(voters "")" \
                "listeners=$internal,EXTERNAL://$clients,$controller" "advertised.listeners=$internal,EXTERNAL://$clients"
            ;;
    esac
}

run_controller() {
    serve "$ROOT/config/controller.properties" "node.id=10$1" "log.dirs=$WORK/controller$1" "controller.quorum.voters=$(voters 10)" \
        "listeners=CONTROLLER://127.0.0.1:${CONTROLLER_PORTS[$1]}" strandline.http.listener=127.0.0.1:0
}

start_configuration() {
    local id
    CONFIGURATION=$1
    case $1 in dev | *.properties) NODES=1 ;; esac
    [ "$1" != dev ] || HAS_TWO_DIRS=false
    [ "$1" != container.properties ] || IS_TIERED=false
    sed '/^# For a cluster/,/^$/s/^#\([a-z]\)/\1/' "$ROOT/config/server.properties" >"$WORK/cluster.properties"
    # Replaces the function of lib.sh, with which the guide restarts brokers.
    # shellcheck disable=SC2317
    start_node() {
        run_broker "$1" >>"$WORK/node$1.log" 2>&1 &
        CLUSTER_PIDS[$1]=$!
    }
    BOOTSTRAP=""
    for id in $(seq "$NODES"); do
        CLIENT_PORTS[id]=$(free_port) CONTROLLER_PORTS[id]=$(free_port) HTTP_PORTS[id]=$(free_port) INTERNAL_PORTS[id]=$(free_port)
        BOOTSTRAP+="${BOOTSTRAP:+,}127.0.0.1:${CLIENT_PORTS[$id]}"
    done
    for id in $(seq "$NODES"); do
        [ "$1" != roles ] || launch "node10$id" run_controller "$id"
        start_node "$id"
    done
    for id in $(seq "$NODES"); do
        wait_for "$STRANDLINE" health --http "127.0.0.1:${HTTP_PORTS[$id]}" || return 1
    done
}
