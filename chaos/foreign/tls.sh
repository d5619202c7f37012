#!/usr/bin/env bash
# Uses the API at ADDRESS over TLS with each client, with and without a token: tls.sh ADDRESS JOB
# `chaos secure clients` sets QUORATE, QUORATE_TLS_CA and QUORATE_TOKEN; drill.sh puts the clients on the PATH.
set -euo pipefail
address=$1
job=$2
authorization="authorization: Bearer $QUORATE_TOKEN"
method=quorate.api.v1.JobService
unset https_proxy HTTPS_PROXY http_proxy all_proxy ALL_PROXY grpc_proxy

# expect STATUS TEXT COMMAND…: the command must exit with STATUS and print TEXT.
expect() {
    local output status=0
    output=$("${@:3}" 2>&1) || status=$?
    [[ $status == "$1" && $output == *"$2"* ]] && return 0
    echo "$3 exited with $status, expected $1 and '$2': $output"
    exit 1
}

expect 0 passed python -B "$(dirname "${BASH_SOURCE[0]}")/tls.py" "$address" "$job"

get=(-H 'content-type: application/json' -d "{\"name\": \"$job\"}" "https://$address/api/$method/GetJob")
for version in --http1.1 --http2; do
    curl=(curl --silent --show-error --fail-with-body --max-time 20 "$version")
    expect 0 "\"$job\"" "${curl[@]}" --cacert "$QUORATE_TLS_CA" -H "$authorization" "${get[@]}"
    expect 22 401 "${curl[@]}" --cacert "$QUORATE_TLS_CA" "${get[@]}"
    expect 60 certificate "${curl[@]}" "${get[@]}"
done

expect 0 "$job" "$QUORATE" --balanced -m "$address" job ls

# grpcurl exits with 64 plus the gRPC status code.
grpcurl=(grpcurl -max-time 20 -cacert "$QUORATE_TLS_CA" -d "{\"name\": \"$job\"}")
expect 80 Unauthenticated "${grpcurl[@]}" "$address" "$method/DeleteJob"
expect 0 revision "${grpcurl[@]}" -H "$authorization" "$address" "$method/DeleteJob"

echo "Python, curl, the CLI and grpcurl work"
