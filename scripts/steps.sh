#!/usr/bin/env bash
# Runs targets of make one after the other: steps.sh "TARGET [VARIABLE=VALUE]..."... Every step runs, even after one has
# failed. The end lists each with its time, and the exit code is 0 only if all passed.
set -uo pipefail
cd "$(dirname "$0")/.." || exit
trap 'exit 130' INT TERM

summary=""
failed=0
for step in "$@"; do
    printf '\n==== make %s\n' "$step"
    read -ra words <<<"$step"
    began=$SECONDS
    result=ok
    make --no-print-directory "${words[@]}" || result=FAILED failed=$((failed + 1))
    summary+=$(printf '\n%6d s  %-6s  make %s' $((SECONDS - began)) "$result" "$step")
done
printf '%s\n%6d s  in all\n' "$summary" "$SECONDS"
printf 'steps: %d passed, %d failed\n' $(($# - failed)) "$failed"
[ "$failed" -eq 0 ]
