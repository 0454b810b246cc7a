#!/bin/bash
# Fails an upgrade or a rollback whose settings are invalid, or that lacks a node of the running cluster.
#
# Usage: check.sh NAME CLUSTER_ID BROKERS CONTROLLERS HTTP DOMAIN RESTORE_NAME [shrinks]
set -euo pipefail
name=$1 cluster_id=$2 brokers=$3 controllers=$4 http=$5 domain=$6 restore=$7 shrinks=${8:-}

refuse() {
    echo "refused: $1" >&2
    exit 1
}

check() {
    # The values of all settings would hide the verdict.
    strandline check "/etc/strandline/$name-$1-0.properties" "${@:2}" | grep -E '^(ok|warning)' || refuse "the settings of the $1s are invalid"
}
status=$(strandline cluster status --json --http "$http" --command-config /etc/strandline/admin.properties) || true
# Argo CD also runs this check before a restore, when the bucket still belongs to the lost cluster.
if [[ -n $restore && "$status" != *"\"cluster_id\":\"$cluster_id\""* ]]; then
    check broker --override strandline.cluster.id=
else
    check broker
fi
# Controllers have no rack.
KAFKA_BROKER_RACK='' check controller

if [[ "$status" != *'"voters":'* ]]; then
    # A rollback repeats the arguments of its revision, so only the names show its surplus pods.
    for pod in "broker-$brokers" "controller-$controllers"; do
        if getent hosts "$name-$pod.$domain" >/dev/null; then shrinks=yes; fi
    done
    [ -z "$shrinks" ] || refuse "the cluster does not respond, so the nodes to be removed may still have replicas or votes"
    echo "warning: the cluster does not respond, so its id and its nodes are not checked"
    exit 0
fi
[[ "$status" == *"\"cluster_id\":\"$cluster_id\""* ]] || refuse "the running cluster has another id; keep clusterId and restore.name as they were"
grep -oE '"id":[0-9]+' <<<"$status" | cut -d : -f 2 | while read -r id; do
    if ((id >= 1000 + controllers)); then
        refuse "controller $id is a voter; controller.replicas cannot be lowered while it is"
    elif ((id >= brokers && id < 1000)); then
        refuse "broker $id is in the cluster; run 'strandline cluster decommission $id' before you lower broker.replicas"
    fi
done
