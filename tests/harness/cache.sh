# shellcheck shell=bash
# The directory for everything that the suites download or build once. The directory lies outside
# the checkout, and removing it only costs time.
# shellcheck disable=SC2034
CACHE=${STRANDLINE_TEST_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/strandline}
