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

# Prints the path of a broker that a package may contain. On a system with a newer C library, Debian 12's container makes the debug build.
binary_for_debian() {
    local image
    if [ -n "${STRANDLINE:-}" ] || dpkg --compare-versions "$(getconf GNU_LIBC_VERSION | cut -d ' ' -f 2)" le 2.36; then
        "$ROOT/tests/harness/binary"
        return
    fi
    # The Dockerfile's image, in the variant that has make.
    image=$(sed -n 's/^FROM \(rust:.*\)-slim\(.*\) AS build$/\1\2/p' "$ROOT/Dockerfile")
    echo "broker: this machine's C library is newer than Debian 12's, so $image builds the binary" >&2
    docker run --rm --volume "$ROOT:/source:ro" --volume "$CACHE/debian-target:/target" --volume "$CACHE/debian-crates:/usr/local/cargo/registry" \
        --workdir /source "$image" cargo build --locked -p strandline-cli --target-dir /target >&2 &&
        echo "$CACHE/debian-target/debug/strandline"
}

# The functions below take the root in which the package is installed or unpacked.

commands_in() {
    find "$1/usr/bin" \( -name strandline -o -lname strandline \) -printf '%f\n' | sort
}

has_man_pages() {
    local name
    for name in $(commands_in "$1") strandline-link-create; do
        zgrep -q "^\.TH ${name%.sh} 1" "$1/usr/share/man/man1/$name.1.gz" || { echo "$name has no man page" && return 1; }
    done
}

has_completions() {
    local name
    for name in $(commands_in "$1"); do
        grep -q "^ *complete .* $name\$" "$1/usr/share/bash-completion/completions/$name" &&
            grep -q "^complete -c $name " "$1/usr/share/fish/vendor_completions.d/$name.fish" &&
            [ "$(head -n 1 "$1/usr/share/zsh/vendor-completions/_$name")" = "#compdef $name" ] && continue
        echo "$name lacks the completions of a shell"
        return 1
    done
}

# completed ROOT COMMAND BEGINNING: the words that Bash offers.
completed() {
    # shellcheck disable=SC2016 # The inner shell expands these.
    bash -c 'source "$0/usr/share/bash-completion/completions/$1" && COMP_WORDS=("$1" "$2") COMP_CWORD=1 &&
        "$(complete -p "$1" | sed "s/.* -F \([^ ]*\) .*/\1/")" "$1" "$2" "$1" && echo "${COMPREPLY[*]}"' "$@"
}

has_documentation_of_unit() {
    local pages page
    pages=$(sed -n 's|^Documentation=||p' "$1/lib/systemd/system/strandline.service") && [ -n "$pages" ] || return 1
    for page in $pages; do
        grep -q '^# ' "$1${page#file://}" || return 1
    done
}

# links_work DIRECTORY: follows all links and pictures from the README, there and in the checkout. Each must lead to the same file.
links_work() {
    python3 - "$ROOT" "$1" <<'PYTHON'
import pathlib, re, sys
checkout, manual = (pathlib.Path(name).resolve() for name in sys.argv[1:])

def links(page):
    prose = re.sub(r"(?ms)^ *```.*?^ *```|`[^`\n]*`", "", page.read_text())
    return [(page.parent / link).resolve() for link in re.findall(r'(?:\]\(|src=")([^\s)"#]+)', prose) if ":" not in link]

def identity(path):
    if path.is_dir():
        return path.name, any(path.iterdir())
    return path.read_bytes().splitlines()[0] if path.suffix == ".md" else path.read_bytes()

pending, seen, count = [(checkout / "README.md", manual / "README.md")], set(), 0
while pending:
    original, page = pending.pop()
    for expected, target in zip(links(original), links(page), strict=True):
        count += 1
        if not (target.is_relative_to(manual) and target.exists() and identity(target) == identity(expected)):
            sys.exit(f"{page} links to {target}, which is not a copy of {expected}")
        if target.suffix == ".md" and target not in seen:
            seen.add(target)
            pending.append((expected, target))
print(f"{count} links in {len(seen)} pages")
sys.exit(count < 200)
PYTHON
}

check_documentation() {
    check "every command has a man page" has_man_pages "$1"
    check "every command has completions for Bash, fish and Zsh" has_completions "$1"
    check "Bash completes a command" expect '^link$' completed "$1" strandline lin
    check "Bash completes an option of a tool" expect '^--bootstrap-server$' completed "$1" kafka-topics.sh --bootstrap-s
    check "the manual's links and pictures work" links_work "$1/usr/share/doc/strandline"
    check "the pages that the unit names exist" has_documentation_of_unit "$1"
}

# package_foreign NATIVE: packages a program that is marked for the other architecture, and so cannot run here.
package_foreign() {
    local machine='\xb7' prefix=aarch64
    [ "$(dpkg --print-architecture)" = amd64 ] || machine='\x3e' prefix=x86_64
    mkdir -p "$WORK/foreign" && cp /usr/bin/true "$WORK/foreign/program" || return 1
    printf %b "$machine" | dd of="$WORK/foreign/program" bs=1 seek=18 conv=notrunc status=none
    # shellcheck disable=SC2016 # Stands in for `strip -o TO FROM`.
    printf '#!/bin/sh\ncp "$3" "$2"\n' | install /dev/stdin "$WORK/foreign/$prefix-linux-gnu-strip"
    PATH=$WORK/foreign:$PATH STRANDLINE=$WORK/foreign/program STRANDLINE_NATIVE=$1 "$ROOT/config/linux/package" "$WORK/foreign/package"
}

check_foreign_package() {
    local other=arm64
    [ "$(dpkg --print-architecture)" = amd64 ] || other=amd64
    check "a binary for $other needs one for this machine" says 'set STRANDLINE_NATIVE' package_foreign ''
    check "that one must be Strandline" says 'is not Strandline' package_foreign /usr/bin/true
    check "a package for $other is made" package_foreign "$STRANDLINE"
    check "it names its architecture" expect "^$other\$" dpkg-deb --field "$WORK"/foreign/package/*.deb Architecture
    check "it is unpacked" dpkg-deb --extract "$WORK"/foreign/package/*.deb "$WORK/foreign/root"
    check "it has the binary for $other" cmp "$WORK/foreign/program" "$WORK/foreign/root/usr/bin/strandline"
    check_documentation "$WORK/foreign/root"
}
