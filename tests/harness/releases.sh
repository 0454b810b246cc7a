# shellcheck shell=bash
# Reads the table of releases in CHANGELOG.md, from the root of the repository.

# Prints the version and the commit of each release, oldest first.
releases() {
    sed -nE 's/^\| ([0-9.]+) \| ([0-9a-f]+) \|.*/\1 \2/p' CHANGELOG.md
}

last_release() {
    releases | tail -n 1 | cut -d ' ' -f 1
}

# Prints the versions from which a rolling upgrade is possible, newest first. Release 0.1.0 has no feature level.
upgradable_releases() {
    releases | cut -d ' ' -f 1 | grep -vxF 0.1.0 | tac
}

# commit_of VERSION|COMMIT prints the full hash.
commit_of() {
    local listed
    listed=$(releases | awk -v version="$1" '$1 == version { print $2 }')
    git rev-parse --verify --quiet "${listed:-$1}^{commit}" || {
        echo "$1 is neither a release in CHANGELOG.md nor a commit of this clone; a shallow clone needs git fetch --unshallow" >&2
        return 1
    }
}
