# shellcheck shell=bash
# Installs the programs of the scenarios below $TOOLS. `run` sources this file. Nothing is installed on the host.

PYTHON=(PyYAML==6.0.5 confluent-kafka==2.16.2 podman-compose==1.6.0)
CLIENTS=(kubernetes-client=1.34.3 kubernetes-helm=4.2.0)
SERVERS=(kubernetes-server=1.34.3 kubernetes-node=1.34.3 etcd=3.4.16 coredns=1.8.4 prometheus=2.34.0)
RUNTIME=(containerd runc containernetworking-plugins iptables iproute2 conntrack podman netavark aardvark-dns catatonit
    debootstrap systemd-container procps kcat curl jq openssl)

# provide NAME INSTALLER PACKAGE… : fills $TOOLS/NAME, unless it has these packages already.
provide() (
    directory=$TOOLS/$1
    shift
    exec 9>"$directory.lock"
    flock 9
    [ "$(cat "$directory.installed" 2>/dev/null)" != "$*" ] || exit 0
    echo "installing ${*:2}"
    rm -rf "$directory.installed" "$directory"
    "$1" "$directory" "${@:2}"
    echo "$*" >"$directory.installed"
)

from_pypi() {
    python3 -m venv "$1"
    "$1/bin/pip" install --quiet --disable-pip-version-check "${@:2}"
}

from_conda_forge() {
    micromamba create --quiet --yes --root-prefix "$TOOLS/mamba" --prefix "$1" --override-channels --channel conda-forge "${@:2}"
}

# Runs apt-get with its own lists and cache, as if no package were installed.
private_apt() {
    mkdir -p "$TOOLS"/apt/{lists,archives}/partial
    apt-get -qq -o Dir::State::Lists="$TOOLS/apt/lists" -o Dir::Cache="$TOOLS/apt" -o Dir::State::status=/dev/null \
        -o APT::Sandbox::User=root "$@"
}

# Unpacks packages and their dependencies without running their scripts, so no service is started or enabled. A sandbox lays
# the result over its own view of /usr and /etc.
from_debian() {
    local name package
    private_apt update
    private_apt install --download-only --no-install-recommends "${@:2}"
    for name in bin sbin lib lib64; do
        mkdir -p "$1/usr/$name"
        ln -s "usr/$name" "$1/$name"
    done
    for package in "$TOOLS"/apt/archives/*.deb; do
        dpkg-deb --fsys-tarfile "$package" | tar --extract --keep-directory-symlink --directory "$1"
    done
    for name in {ip,ip6}tables{,-save,-restore}; do ln -s xtables-nft-multi "$1/usr/sbin/$name"; done
    private_apt clean
}

# Makes a minimal Debian 12, from the mirror that the host uses. It has no package sources, since a sandbox cannot reach any.
debian_system() {
    local mirror IFS=,
    # shellcheck disable=SC2016 # apt expands the field.
    mirror=$(private_apt indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
    DEBOOTSTRAP_DIR=$TOOLS/runtime/usr/share/debootstrap unshare --mount --pid --uts --ipc --fork --kill-child \
        "$TOOLS/runtime/usr/sbin/debootstrap" --variant=minbase --include="${*:2}" bookworm "$1" "$mirror" >"$1.log" ||
        { tail "$1.log" >&2 && return 1; }
    : >"$1/etc/apt/sources.list"
    rm -rf "$1"/var/cache/apt/archives/*.deb "$1"/var/lib/apt/lists/* "$1"/usr/share/{doc,locale,man}/*
}

install_for() {
    mkdir -p "$TOOLS"
    provide python from_pypi "${PYTHON[@]}"
    case $1 in chart | kubernetes | up) provide clients from_conda_forge "${CLIENTS[@]}" ;; esac
    case $1 in kubernetes | up) provide servers from_conda_forge "${SERVERS[@]}" ;; esac
    case $1 in compose) provide compose from_conda_forge docker-compose=5.5.1 ;; esac
    [ "$1" != chart ] || return 0
    provide runtime from_debian "${RUNTIME[@]}"
    if [ "$1" = package ]; then
        provide machine debian_system ca-certificates systemd-sysv dbus
    else
        provide base debian_system ca-certificates
    fi
}
