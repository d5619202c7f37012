#!/usr/bin/env bash
# Checks the web UI: chaos/ui.sh lint|drill|bench [OPTION…]. QUORATE names a prebuilt executable.
set -euo pipefail
# shellcheck source=chaos/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

# Debian's ESLint is too old to parse current JavaScript, so these come from conda-forge.
need_linters() {
    local packages=(eslint=10.1.0 typescript=5.9.3 prettier=3.8.1) prefix=$TOOLS/javascript
    if [[ $(cat "$prefix/packages" 2>/dev/null) != "${packages[*]}" ]]; then
        if ! have micromamba; then
            have eslint && have tsc && have prettier && return 0
            fail "put ${packages[*]} on the PATH, or install micromamba so that they can be fetched"
        fi
        say "installing ${packages[*]} (conda-forge) …"
        rm -rf "$prefix"
        micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge "${packages[@]}" >&2
        printf '%s\n' "${packages[*]}" >"$prefix/packages"
    fi
    export CONDA_PREFIX=$prefix PATH=$prefix/bin:$PATH
}

case ${1:-} in
    lint)
        need_linters
        cd "$ROOT/src/ui"
        eslint --max-warnings 0 .
        tsc --project .
        prettier "${2:---check}" --log-level warn assets types
        ;;
    drill | bench)
        { have chromium && have certutil; } || apt_install chromium libnss3-tools fonts-liberation ||
            fail "Chromium and certutil could not be installed"
        need_venv browser playwright==1.66.1
        need_programs
        exec "$VENV/bin/python" -B "$ROOT/chaos/ui/$1.py" --quorate "${QUORATE:-$TARGET/release/quorate}" "${@:2}"
        ;;
    *) fail "usage: chaos/ui.sh lint [--write] | drill [OPTION…] | bench [OPTION…]" ;;
esac
