#!/bin/bash
# Runs the script on standard input. Prints its output, and then its exit status on a line of its own.
bash -o pipefail -c "$(cat)" </dev/null 2>&1
printf '\n%d' "$?"
