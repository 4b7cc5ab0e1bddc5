# shellcheck shell=bash
# Packs binaries that are already built. `.ci/release` and tests/containers source this file from the repository's root.

declare -A DEBIAN_ARCHITECTURES=([x86_64]=amd64 [aarch64]=arm64)

# The time of the last commit: the same sources give the same files. The C compiler needs it too, for mimalloc's `__TIME__`.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
export SOURCE_DATE_EPOCH

umask 022

# Prints the oldest version of glibc that has every symbol of a binary.
glibc_of() { readelf --version-info "$1" | grep -oP 'GLIBC_\K[0-9.]+' | sort --version-sort | tail -n 1; }

version_of() { "$1" version | grep -oE '[0-9]+\.[0-9]+\.[0-9]+' | head -n 1; }

# reproducible_archive DIRECTORY NAME : prints a compressed archive of DIRECTORY/NAME.
reproducible_archive() {
    tar --directory "$1" --sort=name --mtime "@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner --mode u=rwX,go=rX \
        --create "$2" | gzip --best --no-name
}

# pack_chart GENERATOR DIST : writes the Helm chart of the binary GENERATOR to DIST.
pack_chart() {
    mkdir -p "$2/chart"
    "$1" --quiet generate chart "$2/chart/ottla"
    reproducible_archive "$2/chart" ottla >"$2/ottla-$(version_of "$1").tgz"
    rm -r "$2/chart"
}

# pack GENERATOR MACHINE BINARY DIST : writes the archive and the Debian package of BINARY to DIST. GENERATOR is the same
# version for this machine.
pack() {
    local generator=$1 machine=$2 binary=$3 dist=$4 root=$4/root version glibc libraries
    version=$(version_of "$generator")
    glibc=$(glibc_of "$binary")
    install -D --mode 755 "$binary" "$root/usr/bin/ottla"
    "$generator" --quiet generate man "$root/usr/share/man/man1"
    gzip --best --no-name "$root"/usr/share/man/man1/*
    mkdir -p "$root"/usr/share/{bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d,doc/ottla} \
        "$root/usr/lib/systemd/system" "$root/etc/ottla"
    "$generator" completions bash >"$root/usr/share/bash-completion/completions/ottla"
    "$generator" completions zsh >"$root/usr/share/zsh/vendor-completions/_ottla"
    "$generator" completions fish >"$root/usr/share/fish/vendor_completions.d/ottla.fish"
    "$generator" generate systemd >"$root/usr/lib/systemd/system/ottla.service"
    "$generator" generate config >"$root/etc/ottla/ottla.toml"
    "$generator" generate alerts >"$root/usr/share/doc/ottla/alerts.yaml"
    "$generator" generate dashboard >"$root/usr/share/doc/ottla/dashboard.json"
    cp LICENSE-MIT LICENSE-APACHE README.md CHANGELOG.md "$root/usr/share/doc/ottla"
    chmod -R u=rwX,go=rX "$root"
    reproducible_archive "$root" . >"$dist/ottla-$version-linux-$machine-glibc$glibc.tar.gz"

    if command -v dpkg-deb >/dev/null; then
        libraries="libc6 (>= $glibc)"
        [[ $(readelf --dynamic "$binary") != *libgcc_s* ]] || libraries+=', libgcc-s1'
        install -D --mode 755 --target-directory "$root/DEBIAN" .ci/debian/{postinst,prerm,postrm}
        cat >"$root/DEBIAN/control" <<END
Package: ottla
Version: $version
Architecture: ${DEBIAN_ARCHITECTURES[$machine]}
Maintainer: ${DEBFULLNAME:-The Ottla project}${DEBEMAIL:+ <$DEBEMAIL>}
Installed-Size: $(du --summarize --apparent-size --block-size 1K "$root/usr" | cut -f 1)
Depends: $libraries, ca-certificates, adduser
Section: database
Priority: optional
Description: Replicated, partitioned event log
 Topics, partitions and consumer groups as in Kafka, over HTTP and for Kafka's own clients, in one binary.
END
        echo /etc/ottla/ottla.toml >"$root/DEBIAN/conffiles"
        find "$root" -exec touch --no-dereference --date "@$SOURCE_DATE_EPOCH" {} +
        dpkg-deb --root-owner-group --build "$root" "$dist" >/dev/null
    fi
    rm -r "$root"
}
