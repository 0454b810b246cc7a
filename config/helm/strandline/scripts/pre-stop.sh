#!/bin/sh
# Returns when this pod's node can stop. Kubernetes stops the node after a failure too.
#
# Usage: pre-stop.sh broker|controller TIMEOUT BROKERS URL_PREFIX DOMAIN
number=${POD_NAME##*-}
id=$number
if [ "$1" = controller ]; then
    id=$((1000 + number))
    # A controller outside a working quorum protects nothing, and its restart may be the repair.
    strandline health --http "$4-$number.$5:9644" --command-config /etc/strandline/admin.properties || exit 0
fi
exec strandline cluster can-stop "$id" --wait --timeout "$2" --http "$3" --command-config /etc/strandline/admin.properties
