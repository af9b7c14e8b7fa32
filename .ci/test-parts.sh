#!/usr/bin/env bash
# Tests .ci/parts.sh with fake parts in a temporary repository, and checks the lists of parts of the real scripts.
set -euo pipefail
ci=$(cd "$(dirname "$0")" && pwd)
home=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -rf "$home"' EXIT
unset CARGO_TARGET_DIR MQRAFT_SEED
export GIT_CONFIG_GLOBAL=/dev/null GIT_CONFIG_SYSTEM=/dev/null

fail() {
  echo "FAILED in line ${BASH_LINENO[-2]}: $*"
  cat "$home/output"
  exit 1
}

commit() { git -c user.name=test -c user.email=test@example.com commit --quiet --allow-empty --all --message test; }

# expect CODE PARTS ARGUMENT…: runs the script, and checks its exit code and which parts ran, in order.
expect() {
  local code=0 ran
  : >../ran
  .ci/fake "${@:3}" >../output 2>&1 || code=$?
  ran=$(cut -d ' ' -f 1 ../ran | xargs)
  [ "$code: $ran" = "$1: $2" ] || fail "expected '$1: $2', got '$code: $ran'"
}

printed() { grep -qE -- "$1" ../output || fail "no line matches '$1'"; }
last_seed() { tail -n 1 ../ran | cut -d ' ' -f 2; }
# A process that has ended has no command line, even before it is reaped.
has_ended() { ! grep -qs . "/proc/$1/cmdline"; }

await() {
  local deadline=$((SECONDS + 60))
  until "$@"; do
    [ "$SECONDS" -lt "$deadline" ] || fail "timed out waiting for: $*"
    sleep 0.02
  done
}

# Starts the script, and waits until its part `slow` blocks.
start_and_block() {
  rm -f ../blocked
  touch ../block
  env --default-signal=INT .ci/fake "$@" >../output 2>&1 &
  driver=$!
  await test -s ../blocked
  rm ../block
  read -r part_pid stray_pid <../blocked
}

mkdir -p "$home/repository/.ci"
cd "$home/repository"
touch ../output
cp "$ci/parts.sh" .ci
echo /target >.gitignore
echo text >file
echo 'part_elsewhere() {' >.ci/other
cat >.ci/fake <<'SCRIPT'
#!/usr/bin/env bash
#   good     1m  passes
#   bad      1m  fails until it is fixed
#   slow     1m  blocks on request
#   last     1m  runs the file `action`
#   hung     1s  never ends
set -euo pipefail
source "$(dirname "$0")/parts.sh"
log() { echo "${FUNCNAME[1]#part_} $PROPTEST_RNG_SEED" >>../ran; }
part_good() { log; budget 60 7 1; echo "budget: ${MQRAFT_TEST_SECONDS:-no} s, ${MQRAFT_TEST_ROUNDS:-no} rounds"; }
part_bad() { log; test -e ../fixed; true; }
part_slow() {
  log
  [ -e ../block ] || return 0
  setsid sleep 600 &
  sh -c "echo \$\$ $! >../blocked; exec sleep 600"
}
part_last() { log; source ../action; }
part_hung() { sleep 600; }
run_parts "$@"
SCRIPT
chmod +x .ci/fake
git init --quiet
git add .
commit
all=(good bad slow last)

# Bad arguments run nothing.
expect 2 '' good elsewhere
printed 'Run: .ci/other elsewhere'
expect 2 '' unknown
expect 2 '' --scale 0
MQRAFT_SEED=x expect 2 '' good

# A part that fails or cannot run does not stop the others. The next run repeats only those, with the same seed.
echo 'cannot_run "no root"' >../action
MQRAFT_TEST_ROUNDS=1 expect 1 'good bad slow last' "${all[@]}"
printed 'budget: 60 s, no rounds'
printed '^NOT PASSED: bad last$'
seed=$(last_seed)
expect 1 '' --status
for line in 'good +passed' 'bad +failed' 'last +could not run' 'hung +not run'; do printed "^$line"; done
touch ../fixed
: >../action
expect 0 'bad last' "${all[@]}"
printed 'Skipping good'
[ "$(last_seed)" = "$seed" ] || fail "the seed changed"
expect 0 '' --status "${all[@]}"
printed '^bad +passed .*earlier failures: 1'

# A pass is repeated on request, and a later failure replaces it.
expect 0 good --again good
[ "$(last_seed)" != "$seed" ] || fail "--again kept the seed"
MQRAFT_SEED=5 expect 0 good good
[ "$(last_seed)" = 5 ] || fail "MQRAFT_SEED was ignored"
expect 0 good --counts good
printed 'budget: no s, 7 rounds'
rm ../fixed
expect 1 bad --again bad
expect 1 '' --status bad

# A run resumes with the interrupted part and its seed, and no process of that part survives.
for signal in KILL TERM INT; do
  commit
  start_and_block "${all[@]}"
  seed=$(last_seed)
  expect 2 '' good
  printed 'Another run'
  { kill -"$signal" "$driver" && wait "$driver"; } 2>/dev/null && fail "SIG$signal ended the run with 0"
  await has_ended "$part_pid"
  expect 1 'slow last bad' "${all[@]}"
  [ "$(last_seed)" = "$seed" ] || fail "the seed changed"
  await has_ended "$stray_pid"
done

# --again resumes too.
start_and_block --again "${all[@]}"
kill "$driver"
wait "$driver" || true
expect 1 'slow last bad' --again "${all[@]}"

# A reduced budget and uncommitted changes do not count.
commit
expect 0 good --scale 50 good
printed 'budget: 30 s'
expect 0 good --trial good
for file in file untracked; do
  echo more >>"$file"
  expect 0 good good
  printed '^good +ok as a trial'
  git add "$file"
  git reset --quiet --hard
done
expect 1 '' --status good
expect 0 good good
echo more >>file
expect 0 good good
commit

# Nor does a part during which a file or HEAD changed.
for action in 'touch -d 2001-01-01 file' "$(declare -f commit); commit"; do
  echo "$action" >../action
  before=$(git rev-parse HEAD)
  expect 1 last last
  if grep "^$before.last.passed" target/ci/fake.tsv; then fail "a changed tree was recorded as a pass"; fi
  printed '^last +tree changed'
  expect 1 '' --status last
done

expect 1 '' hung
printed '^hung +timed out'

# The real scripts list exactly the parts that they define, and share none.
listed=$(for name in campaign release; do "$ci/$name" --help | sed -nE "s/^  ([a-z]+) +[0-9]+m .*/$name \1/p"; done | sort)
defined=$(cd "$ci" && grep -o '^part_[a-z]*' campaign release | sed 's/:part_/ /' | sort)
diff <(echo "$listed") <(echo "$defined") >../output || fail "the lists of parts differ from the functions"
[ -z "$(cut -d ' ' -f 2 <<<"$listed" | sort | uniq -d)" ] || fail "a part is in both scripts"
echo "The driver of .ci/campaign and .ci/release passed its tests."
