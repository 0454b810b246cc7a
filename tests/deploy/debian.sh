# shellcheck shell=bash
# Debian roots for the deployment tests. Needs tests/harness/lib.sh.

# make_root DIRECTORY [PACKAGE]: Debian 12 without documentation, as its slim image is, and with a package; made once.
make_root() {
    local made=$CACHE/bookworm${2:+-with-$2}.tar
    if [ ! -e "$made" ]; then
        local fresh=$CACHE/bookworm
        rm -rf "$fresh"
        debootstrap --variant=minbase ${2:+--include="$2"} bookworm "$fresh" || return 1
        rm -rf "$fresh"/var/cache/apt/archives/*.deb "$fresh"/var/lib/apt/lists/* "$fresh"/usr/share/doc/* "$fresh"/usr/share/man/* "$fresh"/usr/share/locale/*
        tar -C "$fresh" -cf "$made.new" . && mv "$made.new" "$made"
        rm -rf "$fresh"
    fi
    mkdir -p "$1" && tar -C "$1" -xf "$made"
}

# runs_demo COMMAND…: starts `dev` with DEV_OPTIONS, and sends records through both tiers.
runs_demo() {
    local clients http pid status options
    clients=127.0.0.1:$(free_port) http=127.0.0.1:$(free_port)
    read -ra options <<<"${DEV_OPTIONS:-}"
    "$@" dev --listen "$clients" --http "$http" "${options[@]}" &
    pid=$!
    wait_for "$@" health --http "$http" && expect 'read: equal' "$@" demo --bootstrap "$clients" --http "$http" --bytes 20000000
    status=$?
    kill $pid
    wait $pid && return $status
}
