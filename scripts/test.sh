#!/usr/bin/env bash
# usage: scripts/test.sh [--full] [--install] [--list-skipped] [ARGUMENTS OF cargo test…]
#
# Runs `cargo test --workspace`, and ends with `N passed, N failed, N skipped`. It needs only Rust and a C compiler.
# Without Mosquitto the tests use the embedded broker; those that need root or a missing program are skipped. With
# MQRAFT_REQUIRE_ALL=1 they fail instead.
#
#   --full           runs every seed, order and round, where the default is a small fixed sample;
#                    the same as MQRAFT_TEST_SIZE=full
#   --install        first installs the programs that the tests start from Debian's packages, which needs root
#   --list-skipped   prints the names of the skipped tests, and not only the reasons
set -euo pipefail
cd "$(dirname "$0")/.."

installer='' lists_skipped=''
while true; do
  case "${1:-}" in
    --install)
      scripts/install-debian.sh mosquitto:mosquitto mosquitto_rr:mosquitto-clients rabbitmq-server:rabbitmq-server \
        nats-server:nats-server chromium:chromium chromedriver:chromium-driver promtool:prometheus curl:curl ip:iproute2 \
        node:nodejs python3:python3 xz:xz-utils pgrep:procps &
      installer=$!
      ;;
    --full) export MQRAFT_TEST_SIZE=full ;;
    --list-skipped) lists_skipped=1 ;;
    *) break ;;
  esac
  shift
done

# A test that is interrupted cannot remove its files. Brokers that give up root must be able to reach theirs.
scratch=$(mktemp -d)
chmod 755 "$scratch"
mkdir -m 1777 "$scratch/tmp"
trap 'wait; rm -rf "$scratch"' EXIT
# A test that is skipped adds a line with three fields between tabs: its program, its name and the reason.
export MQRAFT_SKIPPED=$scratch/skipped
touch "$MQRAFT_SKIPPED"

size=${MQRAFT_TEST_SIZE:-sample}
cargo_test=(cargo test --workspace --locked --no-fail-fast)

# in_background NAME ARGUMENT…: starts `cargo test` with its output in the file NAME, and adds the job to `started`.
in_background() {
  (
    # A background job would otherwise ignore Ctrl-C.
    trap - INT QUIT
    exec "${cargo_test[@]}" "${@:2}"
  ) >"$scratch/$1" 2>&1 &
  started+=($!)
}

# Cargo runs one test program after the other, but the end-to-end tests mostly wait. This runs the other programs
# meanwhile, and prints their output afterwards.
run_side_by_side() {
  local others job started=() result=0
  mapfile -t others < <("${cargo_test[@]}" --no-run --color never 2>&1 | sed -n -e '/\/e2e-/d' \
    -e 's/^ *Executable tests\/.*\/\(.*\)-[0-9a-f]*)$/--test=\1/p' \
    -e 's/^ *Executable .*\/examples\/\(.*\)-[0-9a-f]*)$/--example=\1/p')
  [ ${#others[@]} -gt 0 ] || { echo "cargo names no test programs"; return 1; }
  # These mostly compute, so more threads would only delay the others.
  RUST_TEST_THREADS=4 in_background unit --lib --bins
  in_background integration "${others[@]}"
  in_background doc --doc
  RUST_TEST_THREADS=${RUST_TEST_THREADS:-14} "${cargo_test[@]}" --test e2e || result=$?
  for job in "${started[@]}"; do wait "$job" || result=$?; done
  cat "$scratch"/{unit,integration,doc}
  return "$result"
}

run_tests() {
  if [ $# = 0 ] && [ "$size" = sample ]; then run_side_by_side; else "${cargo_test[@]}" "$@"; fi
}

# `cargo test` does not build the packages' native libraries, which a test loads.
cargo build --locked --profile test --workspace --lib --examples --tests
[ -z "$installer" ] || wait "$installer"

result=0
TMPDIR=$scratch/tmp run_tests "$@" 2>&1 | tee "$scratch/output" || result=$?
if [ -n "$(ls -A "$scratch/tmp")" ]; then
  printf '\nThe tests left files in their temporary directory, which is now removed:\n'
  find "$scratch/tmp" -mindepth 1 -maxdepth 3
fi

# A test that skipped one part and failed in another counts as failed. One with several reasons counts for its first.
sed -n 's/^test \(.*\) \.\.\. FAILED$/\1/p' "$scratch/output" >"$scratch/failed"
awk -F '\t' 'FILENAME == ARGV[1] { failed[$0]; next } !($2 in failed) && !seen[$1, $2]++ { print $3 "\t" $2 }' \
  "$scratch/failed" "$MQRAFT_SKIPPED" | sort >"$scratch/reasons"
skipped=$(wc -l <"$scratch/reasons")
# Cargo counts skipped tests as passed, and prints no counts for a test program that crashes.
read -r passed failed ignored < <(awk -v skipped="$skipped" '
  /^test result:/ { passed += $4; failed += $6; ignored += $8 }
  /^  process didn.t exit successfully: .*\/deps\// { failed++ }
  END { print (passed > skipped ? passed - skipped : 0), failed + 0, ignored + 0 }' "$scratch/output")

if [ "$skipped" != 0 ]; then
  if [ -n "$lists_skipped" ]; then
    awk -F '\t' '$1 != why { why = $1; print "\nSkipped: " why } { print "  " $2 }' "$scratch/reasons"
  fi
  printf '\nSkipped, although cargo counts them as passed:\n'
  cut -f 1 "$scratch/reasons" | uniq -c | sort -rn
  echo "--list-skipped names them. As root on Debian, --install runs them all."
fi
if [ -s "$scratch/failed" ]; then
  printf '\nFailed:\n'
  while read -r name; do
    echo "  $name"
    # The start of its panic, for logs of which only the end is kept.
    grep -F -m 1 -A 3 "thread '$name'" "$scratch/output" | cut -c -1000 | sed 's/^/    /' || true
  done <"$scratch/failed"
fi
echo
[ "$ignored" = 0 ] || echo "Not counted: $ignored with #[ignore], which belong to .ci/campaign or are helpers of other tests."
if [ "$result" != 0 ] && [ "$failed" = 0 ]; then
  echo "cargo test failed: see above."
elif [ $((passed + failed + skipped)) = 0 ]; then
  echo "No test matches these arguments."
  result=1
fi
if [ "$size" = sample ]; then echo "Size: sample. --full runs all seeds and rounds."; else echo "Size: $size."; fi
echo "$passed passed, $failed failed, $skipped skipped"
exit "$result"
