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
# The Service's name vanishes when the release is uninstalled. Then no other pod will return.
(
    misses=0
    while kill -0 $$; do
        sleep 3
        if getent hosts "$5"; then misses=0; else misses=$((misses + 1)); fi
        [ $misses -lt 10 ] || kill $$
    done
) >/dev/null 2>&1 </dev/null &
exec strandline cluster can-stop "$id" --wait --timeout "$2" --http "$3" --command-config /etc/strandline/admin.properties
