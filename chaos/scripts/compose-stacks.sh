#!/usr/bin/env bash
# Takes real applications through the life of a Compose project, and checks their data after every step:
#   chaos/drill.sh compose-stacks [--compose] [wordpress|rabbitmq|etcd|redis|monitoring]…
# Runs all of them by default, on three hosts of the test bed, or with --compose under Docker Compose on this machine.
set -euo pipefail
# shellcheck source=chaos/scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

backend=quorate
[[ ${1-} != --compose ]] || { backend=compose; shift; }
(($# > 0)) || set -- wordpress rabbitmq etcd redis monitoring

images=()
for stack; do
    file=$ROOT/chaos/e2e/stacks/projects/$stack/compose.yaml
    [[ -f $file ]] || fail "unknown stack '$stack'; use wordpress, rabbitmq, etcd, redis or monitoring"
    mapfile -t -O "${#images[@]}" images < <(sed -nE 's,.*image: quorate-stacks/(.*):1$,\1,p' "$file")
done
mapfile -t images < <(printf '%s\n' "${images[@]}" | sort -u)

((EUID == 0)) || fail "this drill builds images in a chroot and kills containers' processes: run it as root"
"$ROOT/chaos/e2e/stacks/images.sh" "${images[@]}"
if [[ $backend == compose ]]; then
    need_compose
    e2e e2e.stacks "$backend" "$@"
else
    need_bed
    for image in "${images[@]}"; do BED_OPTIONS+=(--image "quorate-stacks/$image:1"); done
    in_bed --managers 1 --agents 2 -- e2e.stacks "$backend" "$@"
fi
