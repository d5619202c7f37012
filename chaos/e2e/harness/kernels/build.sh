#!/usr/bin/env bash
# Prints the path of a User-Mode Linux kernel for these machines, and builds it from Debian's source unless it is cached.
# Debian's user-mode-linux package lacks the inet family of nftables.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../../scripts/lib.sh"

ENABLED=(
    # Disks, files and the network card
    BLK_DEV_UBD EXT4_FS{,_POSIX_ACL,_SECURITY} HOSTFS OVERLAY_FS TMPFS_XATTR UML_NET_VECTOR UML_RANDOM
    # Synchronous volumes, with the digests for DRBD's shared secret
    BLK_DEV_{DRBD,LOOP} CRYPTO_{HMAC,SHA1,SHA256}
    # Containers
    NAMESPACES {IPC,NET,PID,USER,UTS}_NS BPF_SYSCALL CFS_BANDWIDTH CGROUP_{BPF,FREEZER,PIDS} KEYS MEMCG SECCOMP
    # Devices and routing
    BRIDGE DUMMY TUN VETH VXLAN WIREGUARD INET_DIAG_DESTROY IPV6 IP_{ADVANCED_ROUTER,MULTICAST,MULTIPLE_TABLES}
    NET_SCHED NET_SCH_{NETEM,TBF}
    # Quorate's rules. Clients keep their addresses only with conntrack zones.
    NETFILTER{,_ADVANCED} BRIDGE_NETFILTER NF_CONNTRACK{,_MARK,_ZONES} NF_CT_NETLINK NF_NAT NF_TABLES{,_BRIDGE,_INET,_IPV4,_IPV6}
    NFT_{CT,FIB_INET,FIB_IPV4,FIB_IPV6,HASH,LIMIT,MASQ,NAT,NUMGEN,REDIR,REJECT}
    # Docker's rules
    NFT_COMPAT NETFILTER_XTABLES NETFILTER_XT_{MATCH_ADDRTYPE,MATCH_COMMENT,MATCH_CONNTRACK,NAT,TARGET_MASQUERADE}
    DEBUG_INFO_NONE
)
DISABLED=(
    BTRFS_FS DEBUG_INFO_DWARF_TOOLCHAIN_DEFAULT MODULES REISERFS_FS
    # Otherwise a flush of the kernel's mappings can unmap the stack that it runs on, and the machine hangs without a message.
    VMAP_STACK
)

# Prints the name of the versioned package, such as linux-source-6.1.
source_package() { apt-cache depends linux-source 2>/dev/null | awk '$1 == "Depends:" && !seen++ { print $2 }'; }

configure() {
    local option
    make -s ARCH=um x86_64_defconfig
    for option in "${ENABLED[@]}"; do scripts/config --enable "$option"; done
    for option in "${DISABLED[@]}"; do scripts/config --disable "$option"; done
    make -s ARCH=um olddefconfig
    # An option whose dependencies are missing is dropped without a word.
    for option in "${ENABLED[@]}"; do
        grep -qx "CONFIG_$option=y" .config || fail "this kernel source does not accept the option $option"
    done
    for option in "${DISABLED[@]}"; do
        ! grep -qx "CONFIG_$option=y" .config || fail "this kernel source insists on the option $option"
    done
}

[[ $(uname -m) == x86_64 ]] || fail "User-Mode Linux needs an x86-64 machine"
[[ -n $(source_package) ]] || locked apt as_root apt-get update >&2
package=$(source_package)
[[ -n $package ]] || fail "apt offers no linux-source: set QUORATE_KERNEL to a kernel with the options of $0"
version=$(apt-cache show --no-all-versions "$package" | awk '$1 == "Version:" { print $2 }')
read -r options_checksum _ < <(cksum <<<"${ENABLED[*]} without ${DISABLED[*]}")
kernel=${QUORATE_KERNELS:-$TARGET/kernels}/linux-$version-$options_checksum

if [[ ! -x $kernel ]]; then
    need_commands bc bison cc:gcc flex make xz:xz-utils
    say "building User-Mode Linux $version (once, takes about ten minutes) …"
    work=$(mktemp -d -p /var/tmp)
    trap 'rm -rf "$work"' EXIT
    cd "$work"
    apt-get download "$package=$version" >&2
    dpkg-deb --fsys-tarfile "$package"_*.deb | tar -xO "./usr/src/$package.tar.xz" | tar -xJ
    cd "$package"
    configure >&2
    make -s ARCH=um -j"$(nproc)" linux >&2
    install -D linux "$kernel.new"
    mv "$kernel.new" "$kernel"
fi
printf '%s\n' "$kernel"
