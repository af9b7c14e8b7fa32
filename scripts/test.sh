#!/usr/bin/env bash
# usage: scripts/test.sh [--all | --rest] [--full] [--install] [--list-skipped] [ARGUMENTS OF cargo test…]
#
# Runs the quick tests, and ends with `N passed, N failed, N skipped`. These are the unit tests, the doc tests, the tests
# on virtual time, and those that scripts/quick-tests.txt names. Arguments for cargo choose among all tests instead.
#
# It needs only Rust and a C compiler. Without Mosquitto the tests use the embedded broker; those that need root or a
# missing program are skipped. With MQRAFT_REQUIRE_ALL=1 they fail instead.
#
#   --all            also runs the slower tests
#   --rest           runs only the tests that the last quick run left out or skipped
#   --full           runs every seed and round, with the full load and the bounds on real time, and needs an idle
#                    machine; the same as MQRAFT_TEST_SIZE=full
#   --install        first installs the programs that the tests start from Debian's packages, which needs root
#   --list-skipped   prints the names of the skipped tests, and not only the reasons
set -euo pipefail
cd "$(dirname "$0")/.."

# The test programs that are not quick. All but the last wait in real time.
slow_programs=(--test e2e --test library --test sessions --test brokers --test runs)
# The names of the tests that the last quick run did not run.
not_run=${CARGO_TARGET_DIR:-target}/tests-not-run

choice=quick installer='' lists_skipped=''
while true; do
  case "${1:-}" in
    --install)
      scripts/install-debian.sh mosquitto:mosquitto mosquitto_rr:mosquitto-clients rabbitmq-server:rabbitmq-server \
        nats-server:nats-server chromium:chromium chromedriver:chromium-driver promtool:prometheus curl:curl ip:iproute2 \
        python3:python3 xz:xz-utils pgrep:procps &
      installer=$!
      ;;
    --all | --rest) choice=${1#--} ;;
    --full) export MQRAFT_TEST_SIZE=full ;;
    --list-skipped) lists_skipped=1 ;;
    *) break ;;
  esac
  shift
done
if [ "$choice" = rest ] && { [ $# != 0 ] || [ ! -s "$not_run" ]; }; then
  echo "--rest takes no arguments for cargo, and needs an earlier run of scripts/test.sh without arguments." >&2
  exit 2
fi
if [ $# != 0 ]; then choice=all; fi

# A test that is interrupted cannot remove its files. Brokers that give up root must be able to reach theirs.
scratch=$(mktemp -d)
chmod 755 "$scratch"
mkdir -m 1777 "$scratch/tmp"
trap 'wait; rm -rf "$scratch"' EXIT
# A test that is skipped adds a line with three fields between tabs: its program, its name and the reason.
export MQRAFT_SKIPPED=$scratch/skipped
touch "$MQRAFT_SKIPPED"

size=${MQRAFT_TEST_SIZE:-sample}
# The eight tests at once of .cargo/config.toml suit two cores or more.
if [ "$(nproc 2>/dev/null)" = 1 ]; then export RUST_TEST_THREADS=${RUST_TEST_THREADS:-4}; fi

# The processes that tests have started and that still run, which inherit their TMPDIR. Finds none without /proc.
leftover_processes() {
  grep -lsF "TMPDIR=$scratch/tmp" /proc/[0-9]*/environ | cut -d / -f 3 || true
}

# The sorted names of the tests in those programs.
list_slow_tests() {
  cargo test --quiet --workspace --locked "${slow_programs[@]}" -- --list "$@" | sed -n 's/: test$//p' | sort
}

# `cargo test` does not build the packages' native libraries. Only tests that are not quick load them.
if [ "$choice" = quick ]; then
  cargo build --locked --workspace --examples --tests
else
  cargo build --locked --workspace --lib --examples --tests
fi
[ -z "$installer" ] || wait "$installer"

# shellcheck disable=SC2046  # The names of tests contain no spaces.
case $choice in
  quick)
    list_slow_tests >"$scratch/listed"
    list_slow_tests --ignored >"$scratch/ignored"
    sed -n 's/^\([a-z][^ ]*\).*/^\1/p' scripts/quick-tests.txt >"$scratch/quick"
    comm -23 "$scratch/listed" "$scratch/ignored" | grep -v -f "$scratch/quick" >"$scratch/left-out"
    set -- -- --exact $(sed 's/^/--skip=/' "$scratch/left-out")
    ;;
  rest) set -- --tests -- --exact $(cat "$not_run") ;;
esac

result=0
TMPDIR=$scratch/tmp cargo test --workspace --locked --no-fail-fast "$@" 2>&1 | tee "$scratch/output" || result=$?

# The last test's processes may still be exiting.
deadline=$((SECONDS + 30))
while [ -n "$(leftover_processes)" ] && [ "$SECONDS" -lt "$deadline" ]; do sleep 0.2; done
for pid in $(leftover_processes); do
  echo "A test left this process behind, which is now killed: $(tr '\0' ' ' <"/proc/$pid/cmdline")"
  kill -KILL "$pid" || true
  result=1
done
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
  /^error: test failed/ { cause = NR + 3 }
  NR == cause && /^  process didn.t exit successfully/ { failed++ }
  END { print (passed > skipped ? passed - skipped : 0), failed + 0, ignored + 0 }' "$scratch/output")

if [ "$choice" = quick ]; then cut -f 2 "$scratch/reasons" | cat - "$scratch/left-out" >"$not_run"; fi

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
  echo "The run failed: see above."
elif [ $((passed + failed + skipped)) = 0 ]; then
  echo "No test matches these arguments."
  result=1
fi
if [ "$choice" = quick ]; then
  echo "Left out: $(grep -c . "$scratch/left-out") slower tests, most of them with sockets and real processes. --all runs them too."
fi
if [ "$size" = sample ]; then echo "Size: sample. --full adds seeds, load and time limits."; else echo "Size: $size."; fi
echo "$passed passed, $failed failed, $skipped skipped"
exit "$result"
