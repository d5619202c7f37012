# shellcheck shell=bash disable=SC2034
# The relations of the Debian package, besides its libraries. The image of the test machines is built from them too.

DEPENDS="conntrack, drbd-utils, e2fsprogs, iproute2, iptables, nftables (>= 0.9.8), passwd"
RECOMMENDS="bubblewrap, ca-certificates, docker.io | docker-ce | moby-engine, git, keepalived, kmod, openssh-client, restic"
SUGGESTS="wireguard-tools"
