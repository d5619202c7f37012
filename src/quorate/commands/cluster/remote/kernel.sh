# shellcheck shell=sh
# Installs the DRBD module where the kernel's own package lacks it, which is on Ubuntu before Linux 7.0. Follows apt.sh.
# Reports on standard error what it has installed and what it could not. It removes no package and restarts nothing.
running=$(uname -r)
# Such as generic in 6.8.0-45-generic.
flavor=${running#*-*-}
has_lists=false

has_module() { modinfo -k "$1" drbd >/dev/null 2>&1; }

# Prints what follows linux-image- in the names of the installed packages.
images() {
    dpkg-query --show --showformat='${db:Status-Status} ${Package}\n' 'linux-image-*' | sed -n 's/^installed linux-image-//p'
}

newest_kernel() { images | sed 's/^unsigned-//' | grep "^[0-9.]*-[0-9]*-$flavor\$" | sort -V | tail -n 1; }

# For each metapackage that updates this kernel, prints the one that adds the extra modules to the same series of updates.
metapackages() {
    for series in $(images); do
        case $flavor:$series in
            generic:virtual*) echo "linux-image-extra-$series" ;;
            # These depend on the extra modules themselves.
            *:generic* | *:lowlatency*) ;;
            *:"$flavor" | *:"$flavor"-*) echo "linux-modules-extra-$series" ;;
        esac
    done
}

# With `install`, apt would take a name that it does not know for a pattern.
add_package() {
    $has_lists || apt_get update || true
    has_lists=true
    if ! apt_get satisfy --no-remove --no-install-recommends "$1"; then
        echo "cannot install $1, which provides DRBD: $(grep -m 1 -e 'Depends:' -e '^E: ' "$log")" >&2
        return 1
    fi
    echo "installed $1, which provides DRBD" >&2
}

add_modules_of() {
    ! has_module "$1" || return 0
    # Otherwise the package would keep its kernel from ever being cleaned up. apt spares the kernel that runs.
    add_package "linux-modules-extra-$1" && apt-mark auto "linux-modules-extra-$1" >"$log" 2>&1
}

# Other kernels come in one package, or from outside the machine, as in a container.
is_installed "linux-modules-$running" || exit 0
if has_module "$running" && ! is_installed "linux-modules-extra-$running"; then
    exit 0
fi

log=$(mktemp)
trap 'rm -f "$log"' EXIT
add_modules_of "$running" || true
for package in $(metapackages); do
    is_installed "$package" || add_package "$package" || true
done
# An update that waits for a reboot may be older than the one that a metapackage names.
newest=$(newest_kernel)
[ "${newest:-$running}" = "$running" ] || add_modules_of "$newest" || true
