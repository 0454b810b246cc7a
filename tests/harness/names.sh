# shellcheck shell=bash
# Checks the arguments of a runner before it builds or starts anything. Each function exits with status 2 on bad input.

# require_known NOUN 'KNOWN…' [NAME]…
require_known() {
    local name
    for name in "${@:3}"; do
        if [[ -z $name || $name == *[[:space:]]* || " $2 " != *" $name "* ]]; then
            echo "${0##*/}: no $1 is named '$name'; the names are: $2" >&2
            exit 2
        fi
    done
}

# require_count NAME VALUE: with a count of zero, a suite would check nothing.
require_count() {
    [[ $2 =~ ^0*[1-9][0-9]*$ ]] || {
        echo "${0##*/}: $1 must be a whole number above 0, not '$2'" >&2
        exit 2
    }
}

require_no_arguments() {
    [ $# -eq 0 ] || {
        echo "${0##*/}: unexpected argument '$1'" >&2
        exit 2
    }
}

# choose_cases RUNNER SET [NAME]… fills CHOSEN with the named cases of tests/suites.tsv, or with those of the set.
choose_cases() {
    local names
    names=$("$(dirname "${BASH_SOURCE[0]}")/../suites/query" cases "$@") || exit 2
    # shellcheck disable=SC2034
    read -ra CHOSEN <<<"$names"
}
