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
# The name of Kubernetes' own Service resolves whenever the DNS works.
api=kubernetes.default.svc.${5#*.*.svc.}
# The Service's name vanishes when the release is uninstalled. Then no other pod will return.
(
    misses=0
    while kill -0 $$; do
        sleep 3
        if ! getent hosts "$5" && getent hosts "$api"; then misses=$((misses + 1)); else misses=0; fi
        [ $misses -lt 10 ] || kill $$
    done
) >/dev/null 2>&1 </dev/null &
# With a lease, one of several deleted pods gets the yes. The image of release 0.1.3 lacks the option.
lease=$(strandline cluster can-stop --help | grep -e --lease-time)
brokers=$3
# Without authentication, a broker gives a lease only to its own pod.
[ "$1 ${4%%:*}" != "broker http" ] || brokers=127.0.0.1:9644,$brokers
left=${2%s}
deadline=$(($(date +%s) + left))
trap 'kill $!; exit 143' TERM
while :; do
    strandline cluster can-stop "$id" ${lease:+--lease} --wait --timeout "${left}s" --http "$brokers" --command-config /etc/strandline/admin.properties &
    wait $!
    status=$?
    left=$((deadline - $(date +%s)))
    # The command fails when no broker has responded for a minute, which proves nothing without the DNS.
    if [ $status != 1 ] || [ $left -le 0 ] || getent hosts "$api" >/dev/null; then exit $status; fi
    sleep 1
done
