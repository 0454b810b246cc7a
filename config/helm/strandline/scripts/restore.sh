#!/bin/bash
# Runs before each start of a node in a restored release. The first controller restores the cluster, and
# the other nodes wait for it. An empty node that finds a controller running joins that cluster.
#
# Usage: restore.sh LOG_DIRECTORY CONTROLLER_PREFIX DOMAIN CONTROLLERS [ARGUMENT]...
set -euo pipefail
directory=$1 prefix=$2 domain=$3 controllers=$4
shift 4

has_metadata() {
    [ -e "$directory/__cluster_metadata" ] && [ ! -e "$directory/.restore-claim" ]
}

finds_controller() {
    for ((number = 0; number < controllers; number++)); do
        timeout 5 bash -c ": </dev/tcp/$prefix-$number.$domain/9093" 2>/dev/null && return
    done
    return 1
}

until has_metadata || finds_controller; do
    if [ "$POD_NAME" = "$prefix-0" ]; then
        strandline tier restore /etc/strandline/restore.properties "$@"
        # After a dry run, an empty controller would found a new cluster.
        has_metadata || exit 1
    else
        echo "waiting until $prefix-0 has restored the cluster"
        sleep 3
    fi
done
