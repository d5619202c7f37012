# shellcheck shell=sh
# Precedes the scripts that install packages, which name a file in $log.

# The output goes to a file, so that a dropped connection cannot interrupt dpkg.
apt_get() {
    DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 \
        apt-get -y -o DPkg::Lock::Timeout=300 -o DPkg::Options::=--force-confold "$@" >"${log:?}" 2>&1
}

is_installed() { [ "$(dpkg-query --show --showformat='${db:Status-Status}' "$1" 2>/dev/null)" = installed ]; }
