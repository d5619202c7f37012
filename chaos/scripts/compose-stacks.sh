#!/usr/bin/env bash
# Takes real applications through the life of a Compose project, and checks their data after every step:
#   run.sh [--compose] [wordpress|rabbitmq|etcd|redis|monitoring]…
# Runs all of them by default, on three hosts of the test bed, or with --compose under Docker Compose on this machine.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib.sh"

backend=quorate
[[ ${1-} != --compose ]] || { backend=compose; shift; }
(($# > 0)) || set -- wordpress rabbitmq etcd redis monitoring

images=()
for stack; do
    file=$ROOT/chaos/stacks/projects/$stack/compose.yaml
    [[ -f $file ]] || fail "unknown stack '$stack'; use wordpress, rabbitmq, etcd, redis or monitoring"
    mapfile -t -O "${#images[@]}" images < <(sed -nE 's,.*image: quorate-stacks/(.*):1$,\1,p' "$file")
done
mapfile -t images < <(printf '%s\n' "${images[@]}" | sort -u)

((EUID == 0)) || fail "this drill builds images in a chroot and kills containers' processes: run it as root"
trap stop_engine EXIT
have python3 || apt_install python3 || fail "python3 could not be installed"
need_docker
"$ROOT/chaos/e2e/stacks/images.sh" "${images[@]}"
driver=(env "PYTHONPATH=$ROOT/chaos" python3 -B -P -m stacks "$backend" "$@")

if [[ $backend == compose ]]; then
    need_compose
    "${driver[@]}"
else
    need_bed
    need_programs
    hosts=(--managers 1 --agents 2)
    for image in "${images[@]}"; do hosts+=(--image "quorate-stacks/$image:1"); done
    run_chaos bed "${hosts[@]}" -- "${driver[@]}"
fi
