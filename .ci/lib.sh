# shellcheck shell=bash
# Shared by the scripts of this directory: phases, and the installation of packages.
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit 1
source tests/harness/cache.sh
export CARGO_TERM_COLOR=never
# The message of a panic stands alone.
export RUST_BACKTRACE=0
# No test asks an instance metadata service for credentials.
export AWS_EC2_METADATA_DISABLED=true
# shellcheck disable=SC2034
LIBRDKAFKA=(--features strandline-test-programs/librdkafka)
# shellcheck disable=SC2034
LIBRDKAFKA_PACKAGES=(g++ libssl-dev pkg-config zlib1g-dev)

# Begins a phase. The phase "done" prints the duration of each earlier one.
phase() {
    [ -z "${PHASE_START:-}" ] || DURATIONS+=$(printf '\n%6s s  %s' $((SECONDS - PHASE_START)) "$PHASE")
    PHASE=$1 PHASE_START=$SECONDS
    printf '\n=== %s (%ss)\n' "$PHASE" "$SECONDS"
    [ "$PHASE" != "done" ] || echo "${DURATIONS:-}"
}

# Installs those of the named packages that are missing. PROGRAM:PACKAGE names a package that is
# not needed if the program is on the PATH.
install_packages() {
    local name missing=()
    for name in "$@"; do
        if [[ $name == *:* ]]; then
            command -v "${name%:*}" >/dev/null || missing+=("${name#*:}")
        elif [ "$(dpkg-query --show --showformat '${db:Status-Status}' "$name" 2>/dev/null)" != installed ]; then
            missing+=("$name")
        fi
    done
    [ ${#missing[@]} -gt 0 ] || return 0
    as_root apt-get update -qq
    as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq "${missing[@]}"
}

# The variables are kept: with other values, Cargo would compile everything again.
as_root() {
    if [ "$(id -u)" = 0 ]; then "$@"; else sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" "$@"; fi
}

install_venv_module() {
    python3 -c 'import ensurepip' 2>/dev/null || install_packages python3-venv
}

# Runs the named checks of cargo-deny, and installs it first.
cargo_deny_check() {
    local version=0.19.0
    local prefix=$CACHE/cargo-deny-$version
    if [ ! -x "$prefix/bin/cargo-deny" ]; then
        if command -v micromamba >/dev/null; then
            micromamba create -y -q -p "$prefix" -c conda-forge "cargo-deny=$version"
        else
            cargo install --locked --root "$prefix" "cargo-deny@$version"
        fi
    fi
    "$prefix/bin/cargo-deny" --locked check --config .ci/linters/deny.toml "$@"
}
