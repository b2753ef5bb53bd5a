# Quorate's tasks for people. `make help` lists the common ones, and tests/README.md the others.
# The logic is in scripts/ and xtask.
#
# Every cargo call builds with the features of the whole workspace, so that each dependency is compiled once for a
# profile.

TARGET  := $(or $(CARGO_TARGET_DIR),target)
# The build that the demo and the tests run: dev compiles fast, release runs fast. Packages and benchmarks always use
# release.
PROFILE ?= dev
ifeq ($(PROFILE),dev)
BIN     := $(TARGET)/debug
BUILD   := cargo build --workspace
else ifeq ($(PROFILE),release)
BIN     := $(TARGET)/release
BUILD   := scripts/release.sh
else
$(error PROFILE is dev or release, not "$(PROFILE)")
endif
QUORATE := $(BIN)/quorate
XTASK   := $(BIN)/xtask
# Profile-guided optimization compiles quorate twice more, so by default only packages use it.
PGO     ?= $(if $(filter dist dist-test,$(MAKECMDGOALS)),1,0)
ifeq ($(PGO),1)
OPTIMIZED := $(TARGET)/pgo
else ifeq ($(PGO),0)
OPTIMIZED := $(TARGET)/release
else
$(error PGO is 0 or 1, not "$(PGO)")
endif
LAB     := $(OPTIMIZED)/quorate-lab

# The commit that `quorate version` shows. Builds without git must set it.
BUILD_COMMIT := $(or $(BUILD_COMMIT),$(shell git describe --always --dirty --exclude '*' 2>/dev/null))
export BUILD_COMMIT

# Where `make up` keeps its cluster.
DATA ?= data
# Number of seeds of `make sim` and `make etcd-diff`, and the first one.
SEEDS ?= 200
FROM ?= 1
# How long `make soak` runs.
MINUTES ?= 3
# How long `make jepsen`, `make jepsen-calm` and `make jepsen-distance` run.
DURATION ?= 10m
# The default rate would overload the development build on a small machine.
SCENARIO_OPTIONS := --out $(TARGET)/jepsen $(if $(filter dev,$(PROFILE)),--rate 160)
# $(call pytest,SUITE) runs a suite of the Python tests.
pytest = scripts/pytest.sh $1 $(TARGET) $(QUORATE) $(if $(ONLY),--only='$(ONLY)') $(OPTIONS)
# Where `make bench-cost` keeps the figures of each commit.
FIGURES ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/quorate/cost.json

.DEFAULT_GOAL := help
.PHONY: help demo up examples-test jepsen milvus milvus-demo clean-data setup build-setup quorate replica build optimized lab program programs dist descriptors docs test test-slow test-consensus test-store test-ci test-nightly test-all fmt lint lint-scripts lint-rust lint-fuzz lint-replica deny check-wire sim soak test-faults faults-setup jepsen-smoke jepsen-compare jepsen-calm jepsen-stalled jepsen-distance jepsen-setup jepsen-selftest demo-selftest fuzz etcd-diff etcd-selftest etcd-replay etcdctl-test etcd-e2e-test etcd-clients-test etcd-command-test http2-test datacoord-replay milvus-test kubernetes-test kubeadm-join-test cluster-test deployments-test azure-test arm64-test dist-test alerts-test browser-test bench-api bench-backup bench-capacity bench-compaction bench-cost bench-milvus bench-scale bench-etcd bench-large bench-sidecar bench-store

help:
	@echo "make TARGET, where TARGET is one of"
	@sed -n -e 's/^##@ /\n/p' -e 's/^\([a-z0-9-]*\):.*## \(.*\)/  \1\t\2/p' $(MAKEFILE_LIST) | expand -t 22
	@echo; echo "tests/README.md lists the other targets."

##@ Try it

demo: program ## follow rows through their whole life while the leader and a data node are killed
	@$(QUORATE) demo

up: program ## run three replicas and two data nodes locally, until Ctrl-C
	@$(QUORATE) dev --restart --data-dir $(DATA)

examples-test: programs
	crates=$$(cargo tree --package quorate-example --edges normal) && \
		! echo "$$crates" | grep -E 'rocksdb|quorate-http2|serde_json'
	@scripts/examples-test.sh $(BIN)

jepsen: $(if $(SCENARIO),,jepsen-setup) programs ## run one fault scenario: SCENARIO=FILE ETCD=…/etcd; without one, break processes, disks, clocks, networks and the object store at random, as root: DURATION=10m SEED=… NEMESES=kill,rolling OTHER=…/earlier/quorate
ifdef SCENARIO
	@$(BIN)/quorate-jepsen scenario "$(SCENARIO)" $(SCENARIO_OPTIONS) $(if $(ETCD),--etcd "$(ETCD)")
else
	@scripts/jepsen.sh $(TARGET) $(BIN) --duration $(DURATION) $(if $(SEED),--seed $(SEED)) $(if $(NEMESES),--nemeses $(NEMESES)) $(if $(OTHER),--other $(OTHER))
endif

milvus: program ## run Milvus 2.3.5 on three replicas that are its etcd and its DataCoord, with sample rows, until Ctrl-C
	@scripts/milvus.sh $(QUORATE)

milvus-demo: program ## kill the leader while Milvus inserts rows, print the gap, and count the rows
	@scripts/milvus.sh $(QUORATE) --demo

clean-data: ## delete the cluster of `make up`
	rm -rf "$(DATA)"

##@ Build

setup: build-setup ## check the dependencies of the build and the tests, and install missing ones
	@scripts/test-tools.sh

build-setup:
	@scripts/setup.sh

quorate: build-setup ## compile only target/release/quorate, optimized
	scripts/release.sh --bin quorate

replica: build-setup
	scripts/release.sh --replica-only

build: build-setup ## compile everything, optimized, into target/release
	scripts/release.sh

# The programs of a release. With PGO, only pgo.sh links quorate, which is the longest step of a build.
optimized: build-setup
	scripts/release.sh --bin quorate-jepsen --bin quorate-lab $(if $(filter 0,$(PGO)),--bin quorate)
	$(if $(filter 1,$(PGO)),scripts/pgo.sh $(TARGET))

# The same with the S3 server, for the benchmarks.
lab: optimized
	scripts/release.sh --bin quorate-s3
	$(if $(filter 1,$(PGO)),cp --remove-destination $(TARGET)/release/quorate-s3 $(OPTIMIZED))

# quorate, built with PROFILE. Unless an optimized one is there, target/release/quorate links to it: the manual puts
# that directory on the PATH.
program: build-setup
	$(BUILD) --bin quorate
	@mkdir -p "$(TARGET)/release"
	@test -e "$(TARGET)/release/quorate" || ln -sf ../debug/quorate "$(TARGET)/release/quorate"

# All programs, built with PROFILE.
programs: build-setup
	$(BUILD)

dist: optimized ## build the files of a release in dist/: Debian package, tar files, chart, licenses and checksums; PGO=0 is faster to build
	@scripts/dist.sh $(OPTIMIZED)/quorate dist

descriptors: programs
	@test -n "$(OUT)" || { echo "error: say where to: make descriptors OUT=file" >&2; exit 2; }
	@$(XTASK) descriptors "$(OUT)"

docs: build-setup ## build the API documentation, with every warning as an error
	RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps

##@ Test and lint

# $(call given,NAME) ignores the environment, where a variable ONLY or SINCE would silently narrow the run.
given = $(if $(filter command line,$(origin $1)),$($1))

test: setup $(if $(call given,ONLY),,programs lint-rust) ## run formatting, lints, checks of the repository and all but the slow tests; ONLY=NAME runs one test; SINCE=HEAD the tests that your changes can affect
ifneq ($(call given,ONLY),)
	@scripts/test.sh named '$(ONLY)'
else
	$(XTASK) layers
	$(XTASK) tidy
	scripts/check-wire.sh $(XTASK)
	scripts/test.sh quick $(call given,SINCE)
endif

test-slow: setup programs ## the tests that make test leaves out: long simulations and load
	scripts/test.sh slow

test-consensus: setup programs
	scripts/test.sh consensus

test-store: setup
	@scripts/test-store.sh

# A test that cannot run fails these targets instead of being skipped.
test-ci test-nightly test-all: export NO_SKIPS = 1

# The steps that CI and the release gate share.
COMMON_STEPS := lint-scripts lint-fuzz cluster-test "etcd-diff SEEDS=10" etcd-command-test \
	examples-test "jepsen SCENARIO=jepsen/scenarios/rolling-restart.yaml" "jepsen-smoke EXCEPT=rolling" \
	"milvus-test ONLY=model SEED=1"
# CI has a time limit, so it leaves these out. jepsen-smoke runs the soak's workload and most disk faults, and
# lint-replica and docs compile code again that make test has checked. etcd-diff and real Milvus cover the replays' APIs.
EXTRA_STEPS := lint-replica docs etcd-replay etcdctl-test datacoord-replay test-slow "soak MINUTES=3" "test-faults ROUNDS=8"

test-ci: ## after make test, the rest of CI: script linters, and short runs of the simulation, Jepsen, real Milvus and the comparison with etcd; as root
	@scripts/steps.sh $(COMMON_STEPS) test-consensus

test-nightly:
	@scripts/steps.sh $(EXTRA_STEPS) "sim SEEDS=50 FROM=$(FROM)" "etcd-diff SEEDS=50 FROM=$(FROM)" "etcd-diff SEEDS=50 FROM=$(FROM) RELEASE=3.7" "milvus-test ONLY=model SEED=$(FROM)"

test-all: ## the release gate: CI, the slow tests, and on the optimized build real Milvus, Kubernetes, Prometheus, a browser and the package; as root
	@scripts/steps.sh test $(COMMON_STEPS) $(EXTRA_STEPS) "deny OFFLINE=1" demo-selftest http2-test "fuzz MINUTES=1" jepsen-stalled \
		$(foreach step,etcd-clients-test alerts-test browser-test milvus-demo azure-test deployments-test kubeadm-join-test,"$(step) PROFILE=release") \
		"deployments-test IPV6=1 PROFILE=release" "milvus-test MINUTES=1 SILENCE=20 PROFILE=release" "kubernetes-test ROUNDS=1 PROFILE=release" \
		"sim FROM=11 SEEDS=40 PROFILE=release" arm64-test dist-test

fmt: ## format the code
	cargo fmt --all
	cargo fmt --manifest-path tests/fuzz/Cargo.toml

lint: lint-rust lint-scripts ## check formatting, and run clippy and the linters of scripts with every warning as an error

lint-scripts:
	scripts/lint-scripts.sh

lint-rust: setup
	cargo fmt --all --check
	cargo fmt --manifest-path tests/fuzz/Cargo.toml --check
	@! make -n help 2>&1 | grep "overriding recipe"
	cargo clippy --workspace --all-targets -- -D warnings

lint-fuzz: setup
	RUSTFLAGS="--cfg fuzzing" cargo clippy --locked --manifest-path tests/fuzz/Cargo.toml --target-dir $(TARGET)/fuzz/lint -- -D warnings

# The excluded packages would enable the feature again.
lint-replica: setup
	cargo clippy --workspace --exclude quorate-lab --exclude quorate-features --no-default-features -- -D warnings
	cargo clippy --package quorate-example -- -D warnings

deny:
	@scripts/deny.sh $(if $(OFFLINE),bans licenses sources)

check-wire: programs
	@scripts/check-wire.sh $(XTASK)

##@ Faults

sim: programs ## simulate whole clusters from seeds: SEEDS=200 FROM=1; SEED=7 runs one, and prints its trace
	@$(BIN)/quorate-sim $(if $(SEED),--seed $(SEED),--seeds $(SEEDS) --from $(FROM))

# With S3=1 it also needs the S3 server of the tests.
soak: programs ## run a random workload while cluster processes are killed: MINUTES=3 SEED=… S3=1 FILE=rows.parquet; with ODD=8, eight clients send malformed requests instead
	@$(BIN)/quorate-lab soak --minutes $(MINUTES) $(if $(ODD),--odd $(ODD)) $(if $(SEED),--seed $(SEED)) $(if $(S3),--s3) $(if $(FILE),--file $(FILE))

test-faults: faults-setup programs ## break the disks of real replicas: power loss, failing fsync, full disks, corrupt files; as root: ROUNDS=8 SEED=… ONLY=power-loss
	@scripts/test-faults.sh $(TARGET) $(BIN) $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(SEED),--seed $(SEED)) $(if $(ONLY),--only $(ONLY))

faults-setup:
	@scripts/test-faults.sh --setup

jepsen-smoke: jepsen-setup programs
	@scripts/jepsen.sh $(TARGET) $(BIN) --duration 0 --together $(if $(EXCEPT),--except $(EXCEPT)) $(if $(SEED),--seed $(SEED)) $(if $(NEMESES),--nemeses $(NEMESES))

jepsen-compare: jepsen-setup faults-setup build ## inject the same faults into Quorate and etcd, alternately, and compare write downtime; as root: ROUNDS=10 ONLY=kill,pause GAPS=1
	@scripts/jepsen-compare.sh $(TARGET) compare $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(SEED),--seed $(SEED)) $(if $(ONLY),--only $(ONLY)) $(if $(GAPS),--gaps)

jepsen-calm: jepsen-setup faults-setup build
	@scripts/jepsen-compare.sh $(TARGET) calm --duration $(DURATION) $(if $(ONLY),--only $(ONLY))

jepsen-stalled: jepsen-setup faults-setup build
	@scripts/jepsen-compare.sh $(TARGET) stalled

jepsen-distance: jepsen-setup faults-setup build
	@scripts/jepsen-compare.sh $(TARGET) distance --duration $(DURATION) $(if $(ROUND_TRIPS),--round-trips $(ROUND_TRIPS)) $(if $(ONLY),--only $(ONLY)) $(if $(TOGETHER),--together)

jepsen-setup:
	@scripts/jepsen.sh --setup

jepsen-selftest: build-setup
	$(BUILD) --features quorate-sim/planted-bugs --bin quorate-selftest --bin quorate --bin quorate-jepsen
	@$(BIN)/quorate-selftest $(BUGS)
	@for bug in $(if $(BUGS),,lost-put early-reads); do \
		QUORATE_BUG=$$bug $(BIN)/quorate-jepsen scenario jepsen/scenarios/kill-leader.yaml $(SCENARIO_OPTIONS) | \
			grep -m1 '^VIOLATION.*is gone' || { echo "error: the scenario missed $$bug" >&2; exit 1; }; \
	done

demo-selftest: program
	@$(QUORATE) demo --selftest

fuzz:
	@scripts/fuzz.sh $(TARGET) $(MINUTES) $(ONLY)
fuzz: MINUTES = 20

##@ Compatibility and deployments

etcd-diff: programs ## send the same random requests to etcd and to three replicas, and compare every response: SEEDS=200 FROM=1 RELEASE=3.7 ETCD=…/etcd
	@etcd=$(or $(ETCD),$$(scripts/etcd.sh $(TARGET) etcd $(RELEASE))) && $(BIN)/quorate-jepsen etcd-diff --etcd "$$etcd" --seeds $(SEEDS) --from $(FROM)

etcd-selftest: build-setup
	$(BUILD) --features quorate-tests/planted-bugs --bin quorate --bin quorate-jepsen
	@etcd=$$(scripts/etcd.sh $(TARGET)) && $(BIN)/quorate-jepsen etcd-diff --etcd "$$etcd" --seeds $(SEEDS) --bug etcd-version-restarts

etcd-replay: programs
	@$(call pytest,etcd-replay)

etcdctl-test: program
	@scripts/etcdctl-test.sh $(TARGET) $(QUORATE)

etcd-e2e-test: program
	@scripts/etcd-e2e-test.sh $(TARGET) $(QUORATE) $(if $(ONLY),'$(ONLY)')

etcd-clients-test: program
	@$(call pytest,etcd-clients)

etcd-command-test: program
	@$(call pytest,etcd-command)

http2-test: build-setup
	cargo build --workspace --example sink
	@scripts/http2-test.sh $(TARGET)/debug/examples/sink

datacoord-replay: programs
	@$(call pytest,datacoord-replay)

milvus-test: program ## run unmodified Milvus with three replicas as its etcd, then also as its DataCoord, with leader faults for MINUTES=5 in each part; 0 means no faults; a host is lost for SILENCE=90 seconds; ONLY=cluster,cluster-faults SEED=…
	@$(call pytest,milvus) --minutes=$(MINUTES) $(if $(SILENCE),--silence=$(SILENCE)) $(if $(SEED),--seed=$(SEED))
milvus-test: MINUTES = 5

kubernetes-test: program ## run a Kubernetes control plane on three replicas and another on etcd, and inject faults into both ROUNDS=5 times; ONLY=steps,kubeadm RELEASE=1.34.3
	@$(call pytest,kubernetes) $(if $(ROUNDS),--rounds=$(ROUNDS))

kubeadm-join-test: program
	@$(call pytest,kubeadm-join)

cluster-test: program
	@scripts/cluster-test.sh $(QUORATE)

deployments-test: program ## run the compose files and the chart of cluster/ in network namespaces: with real Milvus and MinIO, scaled, and with lost volumes; as root: IPV6=1 ONLY=… OTHER=…/earlier/quorate
	@$(call pytest,deployments) $(if $(OTHER),--other=$(OTHER)) $(if $(IPV6),--ipv6)

azure-test: program
	@scripts/azure-test.sh $(QUORATE)

arm64-test: build-setup
	@scripts/arm64-test.sh $(TARGET)

dist-test: dist
	@scripts/dist-test.sh dist

alerts-test: programs
	@scripts/alerts-test.sh $(TARGET) $(QUORATE)
	@$(call pytest,alerts)

browser-test: program
	@$(call pytest,browser) $(if $(PICTURES),--pictures=docs/console)

##@ Benchmarks

bench-api: lab ## measure throughput and latency against three replicas
	@$(LAB) bench api

bench-backup: lab
	@$(LAB) bench backup

bench-capacity: lab
	@$(LAB) bench capacity $(OPTIONS)

bench-compaction: lab
	@$(LAB) bench compaction

bench-cost: lab ## compare the CPU time of a put, a get, an AssignSegmentID and an event with the previous commit's: FIGURES=FILE
	@$(LAB) bench cost --commit "$(or $(BUILD_COMMIT),this build)" --figures "$(FIGURES)"

bench-milvus: lab ## measure how long Milvus with 200,000 segments waits for its DataCoord when replicas are killed: SEGMENTS=10000
	@$(LAB) bench milvus $(if $(SEGMENTS),--segments $(SEGMENTS))

bench-scale: lab
	@$(LAB) bench scale $(if $(SEGMENTS),--segments $(SEGMENTS))

bench-etcd: lab ## benchmark the etcd API over mTLS, alternating with etcd 3.7, which needs Go (or RELEASE=3.5, ETCD=…/etcd); KEYS=1000000 measures memory, restart and snapshot with that many keys; AUTH=1 the cost of authentication; DELETIONS=1 latency during a large deletion; CHURN=40 memory over that many minutes; SEGMENTS=800000 Milvus's startup listing, and the doctor
	@etcd=$(or $(ETCD),$$(scripts/etcd.sh $(TARGET) etcd $(or $(RELEASE),3.7))) && $(LAB) bench etcd --etcd "$$etcd" $(if $(KEYS),--keys $(KEYS)) $(if $(AUTH),--auth) $(if $(DELETIONS),--deletions) $(if $(CHURN),--churn $(CHURN)) $(if $(SEGMENTS),--segments $(SEGMENTS))

bench-large: lab
	@$(LAB) bench large $(OPTIONS)

bench-sidecar: lab
	@$(LAB) bench sidecar $(OPTIONS)

bench-store: lab
	@$(LAB) bench store
