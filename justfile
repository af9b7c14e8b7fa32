# Everything here runs from a clean checkout. `just` alone lists the recipes.

# The Cargo profile of `just bench`.
profile := "bench"

_default:
    @just --list --unsorted

# Format, lints, docs and tests; changes nothing.
verify: lint test

# Formatting, clippy and documentation, warnings denied.
lint:
    cargo fmt --all --check
    cargo clippy --workspace --all-targets --all-features --locked -- -D warnings
    cargo clippy -p mqraft --no-default-features --locked -- -D warnings
    cargo clippy -p raft-over-mqtt --no-default-features --locked -- -D warnings
    fuzz/run.sh check
    RUSTDOCFLAGS="-D warnings" cargo doc --workspace --all-features --no-deps --locked

# The quick Rust tests; `just test --all` adds the slower ones.
test *args:
    scripts/test.sh {{args}}

# What a change has to pass before it lands.
ci:
    .ci/run

# The long checks of behaviour, or the named parts of them.
campaign *args:
    .ci/campaign {{args}}

# The checks of packaging, platforms and third-party programs, or the named parts of them.
release-checks *args:
    .ci/release {{args}}

# The program and all packages for x86-64, aarch64 and ARMv7, in target/release-folder.
release *targets="":
    scripts/release.sh {{targets}}

# Formats, and mends what clippy can.
fix:
    cargo fmt --all
    cargo clippy --workspace --all-targets --all-features --fix --allow-dirty --allow-staged
    cargo fmt --all

# Licences, duplicates, sources and advisories of dependencies.
deny:
    scripts/deny.sh

# One seed of the simulator, event by event; if it fails, what is left of it when it is made short.
sim seed:
    cargo run --release -p sim -- --seed {{seed}} --trace --shrink

# A range of seeds of the simulator, ten virtual minutes each; `--minutes M` ends it sooner.
seeds range="0..2000" *args:
    cargo run --profile bench -p sim --features porcupine -- --seeds {{range}} --jobs 2 --shrink {{args}}

# Both commands name both packages, so that dependencies are built once.
# One of the benchmarks that crates/bench/src/main.rs lists, as in `just profile=dist bench commits --rounds 3`.
bench *args:
    cargo build --profile {{profile}} -p mqraft -p bench --bin mqraft --bench benchmarks
    cargo bench --profile {{profile}} -p mqraft -p bench --bench benchmarks -- {{args}}

# The specification with TLC: large searches past ten million states (an hour of a busy core); ci, guards and traces take minutes.
tla what="large":
    spec/check.sh {{what}}

# Every fuzz target for so many seconds, two at a time; crashes go to fuzz/artifacts.
fuzz seconds="600" *targets="":
    fuzz/run.sh {{seconds}} {{targets}}

# Plants one protocol bug after another in a scratch copy: scripts, storm or simulation must notice.
mutants pattern="":
    crates/sim/mutants/run.py "{{pattern}}"

# Line and branch coverage of the core and of a node by simulation alone.
coverage storms="2000" seeds="0..40":
    scripts/coverage.sh {{storms}} {{seeds}}

# cargo-mutants on the core: one that survives needs a test, or a reason in .cargo/mutants.toml.
cargo-mutants *args="":
    command -v cargo-mutants >/dev/null || cargo install --locked cargo-mutants
    MQRAFT_TEST_SIZE=full STRESS_SEEDS=20 cargo mutants --package mqraft-raft --jobs 1 --output target {{args}}
