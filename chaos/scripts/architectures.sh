# shellcheck shell=bash disable=SC2034
# Builds and runs executables for either architecture of a node. Expects lib.sh.

# select_architecture NAME: sets DEBIAN_ARCH, MACHINE (as `uname -m` prints it) and TRIPLE, which the other functions use.
select_architecture() {
    case $1 in
        amd64 | x86_64) DEBIAN_ARCH=amd64 MACHINE=x86_64 ;;
        arm64 | aarch64) DEBIAN_ARCH=arm64 MACHINE=aarch64 ;;
        *) fail "unsupported architecture \"$1\": use amd64 or arm64" ;;
    esac
    TRIPLE=$MACHINE-unknown-linux-gnu
}

is_native() { [[ $MACHINE == "$(uname -m)" ]]; }

# architecture_of FILE: prints Debian's name for the architecture of an executable.
architecture_of() {
    case $(LC_ALL=C readelf --file-header "$1" 2>/dev/null) in
        *X86-64*) echo amd64 ;;
        *AArch64*) echo arm64 ;;
        *) fail "$1 is not a Linux executable for amd64 or arm64" ;;
    esac
}

# cross_build PROFILE: builds $TARGET/$TRIPLE/PROFILE/quorate.
cross_build() {
    local compiler=$MACHINE-linux-gnu-gcc
    local packages=("gcc-${MACHINE/_/-}-linux-gnu" "libc6-dev-$DEBIAN_ARCH-cross")
    local key=${TRIPLE//-/_}
    need_toolchain
    if ! have "$compiler" || [[ ! -e /usr/$MACHINE-linux-gnu/include/stdio.h ]]; then
        apt_install "${packages[@]}" || fail "the C compiler for $DEBIAN_ARCH is missing: install Debian's ${packages[*]}"
    fi
    need_rust_target "$TRIPLE"
    env --chdir "$ROOT" "CARGO_TARGET_${key^^}_LINKER=$compiler" \
        cargo build --locked --package quorate --profile "$1" --target "$TRIPLE"
}

# Sets EMULATOR to the command prefix that runs an executable of the architecture here. It is empty for a native one.
need_emulator() {
    local prefix=/usr/$MACHINE-linux-gnu
    EMULATOR=()
    ! is_native || return 0
    need_commands "qemu-$MACHINE:qemu-user"
    [[ -e $prefix/lib/libgcc_s.so.1 ]] || apt_install "libgcc-s1-$DEBIAN_ARCH-cross" ||
        fail "the C libraries for $DEBIAN_ARCH are missing: install Debian's libgcc-s1-$DEBIAN_ARCH-cross"
    EMULATOR=("qemu-$MACHINE" -L "$prefix")
}
