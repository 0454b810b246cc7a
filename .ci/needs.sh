# shellcheck shell=bash
# Provides the requirements that the column `needs` of tests/suites.tsv names. Needs lib.sh.

require_program() {
    command -v "$1" >/dev/null || {
        echo "full: install $1 first" >&2
        return 1
    }
}

# provide NEED…
provide() {
    local need
    for need in "$@"; do
        case $need in
        # .ci/full checks for root.
        - | root) ;;
        go | node | terraform | micromamba) require_program "$need" ;;
        curl | iptables | jq | kcat | openssl | shellcheck) install_packages "$need:$need" ;;
        arm64) install_packages gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user ;;
        c++) install_packages g++ ;;
        chromium) [ -n "${CHROMIUM:-}" ] || install_packages chromium:chromium ;;
        clients) provide minio kcat openssl java go node ;;
        cni) install_packages containerd:containerd containernetworking-plugins ;;
        debian) install_packages debootstrap:debootstrap curl:curl ;;
        # A client alone is not enough.
        docker) docker info >/dev/null 2>&1 || install_packages dockerd:docker.io mkfs.ext4:e2fsprogs ;;
        ext4) install_packages mkfs.ext4:e2fsprogs ;;
        faults) provide ip iptables ext4 librdkafka ;;
        ip) install_packages ip:iproute2 ;;
        java) install_packages javac:default-jdk-headless mvn:maven ;;
        librdkafka) install_packages "${LIBRDKAFKA_PACKAGES[@]}" ;;
        # The suites install MinIO and the Python clients themselves.
        minio) provide curl venv ;;
        nginx) install_packages nginx:nginx-light ;;
        systemd) install_packages systemd-analyze:systemd ;;
        venv) install_venv_module ;;
        xfs) install_packages mkfs.xfs:xfsprogs ;;
        *)
            echo "full: .ci/needs.sh does not know the requirement '$need'" >&2
            return 1
            ;;
        esac
    done
}
