#!/usr/bin/env bash
# Lints the web UI: javascript.sh [--write]. With --write it formats the files instead of checking their format.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

# Debian's ESLint is too old to parse current JavaScript, so these come from conda-forge or npm.
need_linters() {
    local packages=(eslint=10.1.0 typescript=5.9.3 prettier=3.8.1) prefix=$TOOLS/javascript
    if [[ $(cat "$prefix/packages" 2>/dev/null) != "${packages[*]}" ]]; then
        say "installing ${packages[*]} …"
        rm -rf "$prefix"
        if have micromamba; then
            micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge "${packages[@]}" >&2
        else
            have npm || apt_install npm || fail "the JavaScript linters need npm or micromamba"
            # With their own Node.js, because Debian's is too old for them.
            npm install --global --prefix "$prefix" node@22 "${packages[@]/=/@}" >&2
        fi
        printf '%s\n' "${packages[*]}" >"$prefix/packages"
    fi
    export CONDA_PREFIX=$prefix PATH=$prefix/bin:$PATH
}

need_linters
cd "$ROOT/src/ui"
eslint --max-warnings 0 .
tsc --project .
prettier "${1:---check}" --log-level warn assets types
