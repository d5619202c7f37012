# shellcheck shell=sh
# Prints each HOST:PORT parameter to which the machine cannot connect. Without bash it cannot tell, and prints none.
command -v bash >/dev/null 2>&1 || exit 0
for address; do
    host=${address%:*}
    host=${host#[}
    # shellcheck disable=SC2016 # bash expands the parameters
    timeout 5 bash -c ': <>"/dev/tcp/$0/$1"' "${host%]}" "${address##*:}" 2>/dev/null || echo "$address" &
done
wait
