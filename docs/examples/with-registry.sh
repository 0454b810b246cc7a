#!/usr/bin/env bash
# Runs a command beside Apicurio Registry, which keeps its schemas in topics at BOOTSTRAP_SERVERS.
#
# Usage: ./with-registry.sh COMMAND…
#
# COMMAND gets SCHEMA_REGISTRY_URL. The registry is unpacked in ./apicurio, logs to ./apicurio.log
# and listens on REGISTRY_PORT (8081). Needs curl, and Java 21 or later.
set -euo pipefail
: "${1:?name a command}" "${BOOTSTRAP_SERVERS:?}"
port=${REGISTRY_PORT:-8081}
export SCHEMA_REGISTRY_URL=http://127.0.0.1:$port/apis/ccompat/v7
if curl --silent --max-time 5 --output /dev/null "$SCHEMA_REGISTRY_URL"; then
    echo "Port $port is in use. Set REGISTRY_PORT to another port." >&2
    exit 1
fi

APICURIO_STORAGE_KIND=kafkasql APICURIO_KAFKASQL_BOOTSTRAP_SERVERS=$BOOTSTRAP_SERVERS \
    QUARKUS_HTTP_HOST=127.0.0.1 QUARKUS_HTTP_PORT=$port QUARKUS_MANAGEMENT_HOST=127.0.0.1 QUARKUS_MANAGEMENT_PORT=0 \
    java -jar apicurio/quarkus-run.jar >apicurio.log 2>&1 &
registry=$!
trap 'kill $registry 2>/dev/null && wait $registry || true' EXIT

until curl --silent --fail --max-time 5 --output /dev/null "$SCHEMA_REGISTRY_URL/subjects"; do
    if ! kill -0 $registry 2>/dev/null || [ $SECONDS -ge 180 ]; then
        echo "The registry did not start. The end of apicurio.log:" >&2
        tail -n 20 apicurio.log >&2
        exit 1
    fi
    sleep 0.5
done
"$@"
