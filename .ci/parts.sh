# shellcheck shell=bash
# The driver of .ci/campaign and .ci/release. .ci/test-parts.sh tests it.
#
# A script sources this file, defines a function `part_NAME` for each part, and calls `run_parts "$@"`. Its first comment
# is its help, and lists each part as `#   NAME  TIMEOUT  description`.

script=$(realpath "$0") title=$(basename "$0")
cd "$(dirname "$script")/.." || exit
records=$(realpath -m "${CARGO_TARGET_DIR:-target}")/ci
# One line for each start and end of a part, with tabs between commit, part, outcome, seed, seconds and options.
record=$records/$title.tsv
# Every process that a part starts inherits this variable.
marker=CI_PART_OF=$records

usage() {
  echo "usage: .ci/$title [OPTION…] [PART…]"
  sed -n '2,/^[^#]/{/shellcheck/d;s/^# \{0,1\}//p}' "$script"
  cat <<'TEXT'

Runs the named parts, or all, and skips those that have passed on this commit. After an interruption it resumes with
the part that was running. It installs what the parts need, as root on Debian. The exit code is 0 if all have passed.

  --status          prints the outcome of each part on this commit, and runs nothing
  --again           also runs the parts that have passed, with a new seed; the next three options imply it
  --scale PERCENT   scales every budget of time
  --counts          runs the fixed numbers of seeds and faults that the docs cite, in place of the budgets
  --trial           runs a tenth of the budgets, with unoptimised programs where it can

A trial, a scale below 100 or a tree with uncommitted changes never counts as a pass of the commit.
MQRAFT_SEED sets the seed. Otherwise a run keeps the seed of the last run on this commit.
TEXT
}

refuse() {
  echo "$*" >&2
  exit 2
}

# Functions for the parts. A part also gets $seed, $counts, $trial, $again and an empty directory $scratch.

# Ends a part that lacks something. A script that a part calls reports the same with exit code 77.
cannot_run() {
  echo "Cannot run: $*" >&2
  exit 77
}

needs_root() { [ "$EUID" = 0 ] || cannot_run "this part needs root."; }

needs_micromamba() {
  command -v micromamba >/dev/null || cannot_run "this part needs programs from conda-forge. Put micromamba in PATH."
}

# install_conda PACKAGE…: installs them in $scratch/conda.
install_conda() {
  needs_micromamba
  micromamba create --quiet --yes --prefix "$scratch/conda" --override-channels --channel conda-forge "$@" ||
    cannot_run "micromamba could not install $*."
}

# install_tool CRATE: builds it without optimisation, since these tools take minutes to build and seconds to run.
install_tool() {
  command -v "$1" >/dev/null || CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_LTO=off \
    CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16 cargo install --quiet --locked "$1" || cannot_run "cargo could not install $1."
}

# scaled SECONDS: prints that budget after --scale, rounded up.
scaled() { echo $((($1 * scale + 99) / 100)); }

# budget SECONDS COUNT LANES: sets the `testkit::Budget` of each test that follows.
budget() {
  if [ -n "$counts" ]; then export MQRAFT_TEST_ROUNDS=$2; else export MQRAFT_TEST_SECONDS=$(($(scaled "$1"))); fi
  export MQRAFT_TEST_LANES=$3
}

# run_tests PROGRAM ARGUMENT…: runs tests of one test program, one at a time and with their reports.
run_tests() {
  scripts/test.sh --install --test "$1" -- --test-threads 1 --show-output "${@:2}"
}

# The driver itself.

# Prints `NAME TIMEOUT` for each part.
list_parts() { sed -nE '2,/^[^#]/s/^#   ([a-z]+) +([0-9]+[smh]) .*/\1 \2/p' "$script"; }

is_clean() { [ -z "$(git --no-optional-locks status --porcelain --untracked-files=normal)" ]; }

# Prints a checksum that changes with HEAD and with any edit, even one that is undone.
tree_state() {
  {
    git rev-parse HEAD
    git ls-files -z --cached --others --exclude-standard | xargs -0 stat -c '%n %s %y' 2>&1 || true
  } | cksum
}

# Prints the last outcome of a part that counts for this commit, its seed, seconds and options, and how often it failed.
last_outcome() {
  awk -F '\t' -v commit="$commit" -v part="$1" '
    BEGIN { last = "not-run - - -" }
    $1 "" == commit && $2 == part && $3 != "started" && $3 != "trial" {
      last = $3 " " $4 " " $5 " " $6
      failures += ($3 == "failed" || $3 == "timed-out")
    }
    END { print last, failures + 0 }' "$record"
}

# Prints the selected part that was started last on this commit and did not end, with its seed.
find_interrupted() {
  awk -F '\t' -v commit="$commit" -v parts=" ${parts[*]} " '
    index($1, commit) == 1 && index(parts, " " $2 " ") { line[$2] = ($3 == "started") * NR; seed[$2] = $4 }
    END { for (part in line) if (line[part] > last) { last = line[part]; found = part " " seed[part] }; print found }' "$record"
}

row() { printf '%-14s %-14s %6s s  seed %-10s  %s\n' "$1" "${2//-/ }" "$4" "$3" "${5:-}" | sed 's/ *$//'; }

print_status() {
  local part outcome seed seconds failures note result=0
  echo "commit $commit"
  for part in "${parts[@]}"; do
    read -r outcome seed seconds _ failures < <(last_outcome "$part")
    note=''
    [ "$outcome" = passed ] || result=1
    if [ "$outcome" = passed ] && [ "$failures" != 0 ]; then note="earlier failures: $failures"; fi
    if [ "$part" = "$interrupted" ]; then note="running or interrupted"; fi
    row "$part" "$outcome" "$seed" "$seconds" "$note"
  done
  is_clean || echo "The tree has uncommitted changes, which these outcomes do not cover."
  return "$result"
}

# Kills what a part has left running, including processes that have left its process group.
kill_leftovers() {
  { grep -lszxF "$marker" /proc/[0-9]*/environ || true; } | cut -d / -f 3 | xargs -r kill -KILL 2>/dev/null || true
}

# The process of one part, which is a second instance of the script.
part_process() {
  # With a trap, bash waits until the running command has cleaned up.
  trap 'exit 143' TERM
  scratch=$(mktemp -d)
  trap 'rm -rf "$scratch"' EXIT
  # Some tests give up root.
  chmod 755 "$scratch"
  unset MQRAFT_TEST_ROUNDS MQRAFT_TEST_SECONDS MQRAFT_TEST_LANES
  export MQRAFT_TEST_SIZE=full MQRAFT_SEED=$seed PROPTEST_RNG_SEED=$seed
  "part_$1"
}

# run_part NAME: runs it, records it and sets `outcome`.
run_part() {
  local part=$1 subject=$commit before begun=$SECONDS limit factor code=0
  before=$(tree_state)
  if ! is_clean || [ "$(git rev-parse HEAD)" != "$commit" ]; then subject=$commit-dirty; fi
  limit=$(list_parts | sed -n "s/^$part //p")
  factor=$(((scale + 99) / 100))
  [ -z "$counts" ] || factor=4
  limit=$((${limit%?} * factor))${limit: -1}

  printf '\n== %s (after %s s, timeout %s)\n' "$part" "$SECONDS" "$limit"
  printf '%s\t%s\tstarted\t%s\t0\t%s\n' "$subject" "$part" "$seed" "$options" >>"$record"
  # In the background, so that our traps run at once. Bash ignores SIGINT there, which tests of Ctrl-C would inherit.
  # setpriv ends the part if the driver is killed. The part does not inherit the lock.
  env --default-signal=INT,QUIT "$marker" setpriv --pdeathsig TERM timeout --kill-after 60 "$limit" \
    "$script" --part "$part" "$seed" "$scale" "$counts" "$trial" "$again" 9>&- &
  wait "$!" || code=$?
  kill_leftovers

  case $code in
    0) outcome=passed ;;
    77 | 127) outcome=could-not-run ;;
    124 | 137) outcome=timed-out ;;
    *) outcome=failed ;;
  esac
  [ "$(tree_state)" = "$before" ] || subject=$commit-dirty
  if [ "$outcome" = passed ]; then
    if [ -n "$is_trial" ]; then outcome=trial; elif [ "$subject" != "$commit" ]; then outcome=tree-changed; fi
  fi
  printf '%s\t%s\t%s\t%s\t%s\t%s\n' "$subject" "$part" "$outcome" "$seed" $((SECONDS - begun)) "$options" >>"$record"
  table+=$(row "$part" "${outcome/trial/ok-as-a-trial}" "$seed" $((SECONDS - begun)))$'\n'
}

# may_skip NAME SEED OPTIONS: whether this run accepts an earlier pass with that seed and those options.
may_skip() {
  [[ -z $is_trial && $1 != "$interrupted" && ${MQRAFT_SEED:-$2} == "$2" ]] || return 1
  # --again accepts only the passes of the run that it resumes.
  [[ -z $again || (-n $interrupted && "$2 $3" == "$seed $options") ]]
}

interrupt() {
  trap '' INT TERM HUP
  jobs -p | xargs -r kill -TERM 2>/dev/null || true
  wait
  kill_leftovers
  printf '\n%sInterrupted. The same command resumes the run.\n' "$table"
  exit "$1"
}

# select_parts NAME…: sets `parts`.
select_parts() {
  local part home
  mapfile -t parts < <(list_parts | cut -d ' ' -f 1)
  for part; do
    [[ " ${parts[*]} " == *" $part "* && $part != *' '* ]] && continue
    home=$(grep -lsxF "part_$part() {" .ci/*) || refuse "There is no part '$part'. See .ci/$title --help."
    refuse "That part is not in .ci/$title. Run: $home $part"
  done
  [ $# = 0 ] || parts=("$@")
}

run_parts() {
  # The table here replaces that of common.sh.
  trap - EXIT
  if [ "${1:-}" = --part ]; then
    seed=$3 scale=$4 counts=$5 trial=$6 again=$7
    part_process "$2"
    exit
  fi

  local names=() wants_status=''
  scale='' counts='' trial='' again=''
  while [ $# != 0 ]; do
    case $1 in
      -h | --help) usage && exit ;;
      --status) wants_status=1 ;;
      --again) again=1 ;;
      --counts) counts=1 again=1 ;;
      --trial) trial=1 again=1 scale=${scale:-10} ;;
      --scale)
        [[ ${2:-} =~ ^[1-9][0-9]{0,5}$ ]] || refuse "--scale takes a percentage, such as 400."
        scale=$2 again=1
        shift
        ;;
      -*) refuse "There is no option '$1'. See .ci/$title --help." ;;
      *) names+=("$1") ;;
    esac
    shift
  done
  [[ ${MQRAFT_SEED:-0} =~ ^(0|[1-9][0-9]{0,8})$ ]] || refuse "MQRAFT_SEED must be a number of up to nine digits."
  [ -z "$counts" ] || [ -z "$scale" ] || refuse "--counts cannot be combined with --scale or --trial."
  scale=${scale:-100}
  options=scale=$scale${counts:+,counts}${again:+,again}
  select_parts "${names[@]}"

  commit=$(git rev-parse HEAD)
  mkdir -p "$records"
  [ -e "$record" ] || touch "$record"
  read -r interrupted seed < <(find_interrupted)
  if [ -n "$wants_status" ]; then
    print_status
    exit
  fi

  # Both scripts take this lock, since they would disturb each other's timing. It ends with the process.
  exec 9>"$records/lock"
  flock --nonblock 9 || refuse "Another run is using $records."
  kill_leftovers

  is_trial=$trial
  [ "$scale" -ge 100 ] || is_trial=1
  is_clean || is_trial=1
  [ -n "$seed$again" ] || seed=$(awk -v commit="$commit" 'index($1, commit) == 1 { seed = $4 } END { print seed }' "$record")
  seed=${MQRAFT_SEED:-${seed:-$(shuf -i 1-999999999 -n 1)}}
  echo "MQRAFT_SEED=$seed on commit $commit"
  [ -z "$is_trial" ] || echo "This is a trial, with a reduced budget or uncommitted changes. It will not count as a pass."
  if [ -n "$interrupted" ]; then
    echo "Resuming with $interrupted. The parts before it come last."
    while [ "${parts[0]}" != "$interrupted" ]; do parts=("${parts[@]:1}" "${parts[0]}"); done
  fi

  table=''
  trap 'interrupt 129' HUP
  trap 'interrupt 130' INT
  trap 'interrupt 143' TERM
  local part old_seed seconds old_options missed=()
  for part in "${parts[@]}"; do
    read -r outcome old_seed seconds old_options _ < <(last_outcome "$part")
    if [ "$outcome" = passed ] && may_skip "$part" "$old_seed" "$old_options"; then
      echo "Skipping $part, which has passed on this commit."
      table+=$(row "$part" passed "$old_seed" "$seconds" "in an earlier run")$'\n'
    else
      run_part "$part"
    fi
    [[ $outcome == passed || $outcome == trial ]] || missed+=("$part")
  done
  printf '\n%sThis run took %s s.\n' "$table" "$SECONDS"
  [ ${#missed[@]} = 0 ] || echo "NOT PASSED: ${missed[*]}"
  exit $((${#missed[@]} != 0))
}
