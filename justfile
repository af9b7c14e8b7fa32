# Everything here runs from a clean checkout. `just` alone lists the recipes.

_default:
    @just --list --unsorted

# Format, lints, docs and tests; changes nothing.
verify: lint test

# Formatting, clippy and documentation, warnings denied.
lint:
    cargo fmt --all --check
    cargo clippy --workspace --all-targets --all-features --locked -- -D warnings
    cargo clippy -p mqraft --no-default-features --locked -- -D warnings
    fuzz/run.sh check
    RUSTDOCFLAGS="-D warnings" cargo doc --workspace --all-features --no-deps --locked

# All tests; the last lines say which could not run here.
test:
    scripts/test.sh

# What a change has to pass before it lands.
ci:
    .ci/run

# The program and all packages for x86-64, aarch64 and ARMv7, in target/release-folder.
release *targets="":
    scripts/release.sh {{targets}}

# Formats, and mends what clippy can.
fix:
    cargo fmt --all
    cargo clippy --workspace --all-targets --all-features --fix --allow-dirty --allow-staged
    cargo fmt --all

# Licences, duplicates and sources of dependencies, and advisories where the network allows.
deny:
    scripts/deny.sh

# One seed of the simulator, event by event; if it fails, what is left of it when it is made short.
sim seed:
    cargo run --release -p sim -- --seed {{seed}} --trace --shrink

# A campaign of the simulator, ten virtual minutes a seed; `--minutes M` ends it sooner.
campaign seeds="0..2000" *args="":
    cargo run --profile bench -p sim --features porcupine -- --seeds {{seeds}} --jobs 2 --shrink {{args}}

# How much faster than real time the simulator is, on one core.
bench-sim:
    cargo run --profile dist -p sim -- --seeds 0..8 --seconds 600 --bench --jobs 1

# 200 rounds of kill -9, SIGSTOP and broker restarts against real processes on a real broker.
chaos rounds="50":
    MQRAFT_REQUIRE_ALL=1 MQRAFT_CHAOS_ROUNDS={{rounds}} cargo test --release -p mqraft --test landing faults::chaos:: -- --nocapture --test-threads 1

# Restarts and upgrades a cluster node by node under a client that writes: what the client notices.
rolling rounds="5":
    MQRAFT_REQUIRE_ALL=1 MQRAFT_ROLLING_ROUNDS={{rounds}} cargo test --release -p mqraft --test landing faults::rolling:: -- --nocapture --test-threads 1

# Replaces the nodes of each release by today's, one by one and under load, then back, then again.
upgrade:
    .ci/campaign upgrades

# One program on two sites (`mqraft run`) under kill -9, SIGSTOP and cuts: never two at once, and how long none.
singleton faults="100":
    MQRAFT_REQUIRE_ALL=1 MQRAFT_SINGLETON_FAULTS={{faults}} cargo test --release -p mqraft --test landing faults::singleton:: -- --nocapture

# Three services on three machines under random faults and operator's commands: never twice, and working again.
services faults="500" seed="1" lanes="4":
    MQRAFT_REQUIRE_ALL=1 MQRAFT_SERVICE_FAULTS={{faults}} MQRAFT_SERVICE_SEED={{seed}} MQRAFT_SERVICE_LANES={{lanes}} cargo test -p mqraft --test landing faults::services:: -- --nocapture

# Two machines with a tiebreaker in network namespaces (root), under random faults: without and with a direct path and a take-over time.
pair faults="300" seed="1" lanes="6" only="":
    MQRAFT_REQUIRE_ALL=1 MQRAFT_PAIR_TIMED=1 MQRAFT_PAIR_FAULTS={{faults}} MQRAFT_PAIR_SEED={{seed}} MQRAFT_PAIR_LANES={{lanes}} cargo test -p mqraft --test landing faults::pair::{{only}} -- --nocapture --test-threads 1

# Ten JSON clients while the leader is paused and cut off: no request done twice, no answer that is not so.
requests faults="50" seed="1":
    MQRAFT_REQUIRE_ALL=1 MQRAFT_REQUEST_FAULTS={{faults}} MQRAFT_REQUEST_SEED={{seed}} cargo test --release -p mqraft --test landing faults::requests:: -- --nocapture

# Random starts of nodes without a list of voters, some killed meanwhile: on one broker, and on two that are bridged late. Always one cluster.
founding starts="50" *only="":
    MQRAFT_REQUIRE_ALL=1 MQRAFT_FOUNDINGS={{starts}} MQRAFT_FOUNDING_LANES=8 cargo test -p mqraft --test landing faults::founding::{{only}} -- --nocapture --test-threads 1

# The benchmarks start the program. Both commands name both packages, so that dependencies are built once.
_bench profile *args:
    cargo build --profile {{profile}} -p mqraft -p bench --bin mqraft --bench spine
    cargo bench --profile {{profile}} -p mqraft -p bench --bench spine -- {{args}}

# The product beside its floor, etcd and NATS JetStream: latency, throughput, memory, size.
bench *args="":
    @just _bench dist {{args}}

# 200 times kill -9 of a leader, and as many releases: the first commit, the next exclusive leader.
bench-failover kills="200":
    @just _bench bench failover --rounds {{kills}}

# A leader is cut off 100 times (network namespaces: root): its last heartbeat to the next commit.
bench-silence cuts="100":
    @just _bench bench silence --rounds {{cuts}}

# One of two brokers is killed under load, 20 times: the longest time without a commit.
bench-brokers kills="20":
    @just _bench bench brokers --rounds {{kills}}

# Bytes that a leader sends for each byte committed: 3, 5, 7 voters, 1,000 observers.
bench-volume:
    @just _bench bench volume

# Packets a second of 30 idle nodes: 27 that are only there, and 27 that hold the state.
bench-traffic seconds="60":
    @just _bench bench traffic --rounds {{seconds}}

# A service beside keepalived, for seven faults (root; `--speed defaults` or `fastest`; BENCH_PROGRAM names an optimised program).
bench-keepalived rounds="10" *args="":
    scripts/install-debian.sh keepalived:keepalived mosquitto:mosquitto ip:iproute2
    @just _bench dev keepalived --rounds {{rounds}} {{args}}

# The tutorial's pair beside keepalived through everyday events (root; `--only broker,card` takes those with either word).
bench-everyday rounds="1" *args="":
    scripts/install-debian.sh keepalived:keepalived mosquitto:mosquitto ip:iproute2 curl:curl python3:python3
    @just _bench dev everyday --rounds {{rounds}} {{args}}

# A service with `--failover 2s` (`--speed fastest`: 500ms) and a check for so many minutes: fails if it is restarted or moved (root).
bench-steady minutes="60" *args="":
    @just _bench dev steady --rounds {{minutes}} {{args}}

# Bytes a month at the interface of idle machines with `--failover 2m`, from so many seconds (root).
bench-metered seconds="900":
    @just _bench dev metered --rounds {{seconds}}

# Sessions, publishes and memory of one and of thirty idle services on a pair (with BENCH_PROGRAM, the profile `dev` will do).
bench-services seconds="30" profile="release":
    @just _bench {{profile}} services --rounds {{seconds}}

# Time, memory, pauses and traffic of `--sync-dir` at 3, 20 and 30 MB, and on a narrow link (root).
bench-files rounds="3":
    @just _bench dev files --rounds {{rounds}}

# Daily traffic and writes of `--sync-dir` for SQLite, and processor time for 9,000 unchanged files (root).
bench-upkeep profile="release":
    @just _bench {{profile}} upkeep

# So many observers on one Mosquitto: their arrival, a quiet minute, kills, a restart of the broker.
bench-presence observers="10000":
    @just _bench bench presence --rounds {{observers}}

# Memory, restart, catch-up, snapshots, watches, leases, observers: at the usual size and at ten times it (`--only watches`: one of them).
bench-size *args="":
    @just _bench bench size {{args}}

# An even load for so many minutes: fails if anything grows, comes late or is lost; `--kill-every 5m` kills nodes.
soak minutes="30" *args="":
    @just _bench bench soak --rounds {{minutes}} {{args}}

# The log beside a bare fdatasync.
bench-store:
    cargo bench -p mqraft-store --bench append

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
    STRESS_SEEDS=20 cargo mutants --package mqraft-raft --jobs 1 --output target {{args}}
