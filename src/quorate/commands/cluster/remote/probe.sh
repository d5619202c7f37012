# shellcheck shell=sh
# Prints facts about a machine as KEY=VALUE lines, and changes nothing.
has() { command -v "$1" >/dev/null 2>&1; }

echo "system=$(uname -s)"
# A 64-bit kernel may run a 32-bit system, which only dpkg reveals.
echo "architecture=$(dpkg --print-architecture 2>/dev/null || uname -m)"
echo "user=$(id -un)"
if [ "$(id -u)" = 0 ]; then
    echo access=root
elif has sudo && sudo -n sh -c true 2>/dev/null; then
    echo access=sudo
fi
[ ! -d /run/systemd/system ] || echo systemd=yes
! has apt-get || echo apt=yes

# An interrupted installation may have left the executable without its dependencies.
state=$(dpkg-query --show --showformat='${db:Status-Status}' quorate 2>/dev/null || true)
case $state in
    '' | installed | not-installed | config-files) ! has quorate || echo "installed=$(quorate --version || true)" ;;
esac

for unit in /etc/systemd/system/quorate*.service /etc/systemd/system/*.wants/quorate*.service; do
    [ ! -e "$unit" ] || echo node=yes
done
