# shellcheck shell=bash
# Installs Helm for the linter and the chart's tests. Needs tests/harness/cache.sh.

# helm_program: prints the path of Helm.
helm_program() {
    local prefix=$CACHE/helm
    if [ ! -x "$prefix/bin/helm" ]; then
        if command -v micromamba >/dev/null; then
            micromamba create -y -q -p "$prefix" -c conda-forge kubernetes-helm=4 >&2 || return 1
        else
            CGO_ENABLED=0 GOBIN="$prefix/bin" go install helm.sh/helm/v4/cmd/helm@latest >&2 || return 1
        fi
    fi
    printf %s "$prefix/bin/helm"
}
