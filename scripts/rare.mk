# The long checks, the benchmarks and the release. The Makefile includes this file; `make help-rare` lists its targets.

# Other tools export some of these names with another meaning. Only the command line overrides a plain `=`.

# for `make paper`: the hosts that run the clusters, and the parts to run; this machine and all parts by default
INVENTORY ?=
PARTS ?=
# seconds for the long checks: first the tests marked so, then random worlds for what is left
BUDGET ?= 7200
SEEDS = 0-999999
# for `make worlds`: which random worlds, how many, and the seed of the first
KIND = members
WORLDS ?= 1000
FIRST_SEED ?= 0
WORLD_SEEDS = --seeds $(FIRST_SEED)-$(shell expr $(FIRST_SEED) + $(WORLDS) - 1)
RUN_WORLDS = $(BIN)/python -m tests.virtual.worlds $(WORLD_SEEDS) --jobs $(JOBS)
# seconds for each of the four runs of the fuzzer
FUZZ ?= 60
# what to mutate: files or folders of rapid/; all modules of scripts/mutation/scopes.toml by default
MUTANTS ?=
JOBS = 2
# VERIFY=1 gives a check on real processes the further seeds, sizes and platforms that .ci/nightly leaves out
VERIFY =
# The tests with the target's name as their marker. They mostly wait, but the large ones need the whole machine.
REAL_TESTS = $(BIN)/python -m pytest $(if $(VERIFY),,$(IN_PARALLEL)) -m '$(subst -,_,$@) and $(if $(VERIFY),,not )verify'

# where the servers for `make kubernetes`, `make prometheus` and `make many-hosts` are installed
SERVERS ?= build/servers
CONDA := $(firstword $(shell command -v micromamba; command -v mamba; command -v conda; true))
# a version on conda-forge
KUBERNETES_VERSION = 1.34.3
KUBERNETES := $(abspath $(SERVERS))/kubernetes-$(KUBERNETES_VERSION)
PROMETHEUS := $(abspath $(SERVERS))/prometheus
PYTORCH := $(abspath $(SERVERS))/pytorch
WINE = $(BIN)/python -m tests.real.platforms.wine $(SERVERS)/windows
OPENSSH := $(abspath $(SERVERS))/openssh

.PHONY: verify availability availability-tables coverage mutants fuzz failover web network many-hosts kubernetes prometheus postgres
.PHONY: windows macos wine servers soak
.PHONY: verify-cases verify-properties linearizability tooz torchrun-handler kubernetes-servers postgres-servers prometheus-servers
.PHONY: worlds worlds-protocol worlds-status
.PHONY: bench-smoke features paper service-discovery datastore exclusive bench-locks torchrun
.PHONY: long-checks long-checks-install package check-wheel check-package compat neighbours hosts

##@ Long checks

## the long cases of the tests, then random worlds; BUDGET=7200 seconds of them
verify: $(VENV)/.installed-dev
	began=$$(date +%s) && \
	$(MAKE) --no-print-directory verify-cases && $(MAKE) --no-print-directory verify-properties && \
	left=$$(( $(BUDGET) - $$(date +%s) + began )) && \
	$(BIN)/rapid simulate --seeds $(SEEDS) --jobs 2 --time-limit $$(( left > 60 ? left : 60 ))

verify-cases: $(VENV)/.installed-dev
	$(BIN)/python -m pytest $(IN_PARALLEL) -m 'verify and not (failover or kubernetes or many_hosts or network or web)' \
		--timeout $(BUDGET) --session-timeout $(BUDGET) $(PYTEST_FLAGS)

verify-properties: $(VENV)/.installed-dev
	$(BIN)/python -m pytest $(IN_PARALLEL) -m 'hypothesis and not verify' --hypothesis-profile verify \
		--timeout $(BUDGET) --session-timeout $(BUDGET) $(PYTEST_FLAGS)

# measuring makes the longest tests slower than their usual timeout
## the branches of the protocol core that its own tests take
coverage: $(VENV)/.installed-dev
	rm -rf build/coverage
	mkdir -p build/coverage
	$(BIN)/coverage run -m pytest $(IN_PARALLEL) --timeout 600 $(PYTEST_FLAGS) \
		tests/overlay tests/detection tests/consensus tests/protocol
	$(BIN)/coverage combine --quiet
	$(BIN)/coverage json --quiet -o build/coverage/report.json
	$(BIN)/python -m scripts.branches build/coverage/report.json

# scripts/mutation/scopes.toml has the minimum scores
## small faults in the protocol core that the tests must find; MUTANTS=rapid/consensus
mutants: $(VENV)/.installed-mutants
	$(BIN)/python -m scripts.mutation.run --jobs $(JOBS) $(MUTANTS)

# what it learns and finds is kept in .fuzz
## inputs that a fuzzer makes up; FUZZ=60 seconds for each of four runs
fuzz: $(VENV)/.installed-fuzz
	$(BIN)/python -m tests.virtual.fuzz.guided codec --seconds $(FUZZ)
	$(BIN)/python -m tests.virtual.fuzz.guided codec --drawn --seconds $(FUZZ)
	$(BIN)/python -m tests.virtual.fuzz.guided node --seconds $(FUZZ)
	$(BIN)/python -m tests.virtual.fuzz.guided node --drawn --seconds $(FUZZ)

# the release comes from git, and its results are kept in build/availability
## how long faulty members stay and how often healthy work stops, beside the last release; OPTIONS=--help
availability: $(VENV)/.installed-dev
	$(BIN)/python -m tests.virtual.availability $(OPTIONS)

## measure the section "Availability" of benchmarks/README.md anew
availability-tables: $(VENV)/.installed-dev
	$(BIN)/python -m tests.virtual.availability.tables

## schedules and rapid run through kills and stops; installs Celery, and needs Redis
failover: $(VENV)/.installed-failover
	@.ci/need redis-server:redis-server
	$(REAL_TESTS) $(PYTEST_FLAGS) tests/tools/agent/command tests/features/scheduling/test_schedule.py

## chats behind nginx with real clients, and killed workers
web: $(VENV)/.installed-web
	@.ci/need nginx:nginx-light chromium:chromium ip:iproute2 tini:tini
	$(REAL_TESTS) --timeout 600 $(PYTEST_FLAGS) tests/real/web

# OPTIONS="--seconds 600 --seed 1" for the random faults at its end
## processes on broken networks; needs root on Linux, iproute2 and nftables
network: $(VENV)/.installed-dev
	@.ci/need ip:iproute2 nft:nftables
	$(REAL_TESTS) $(PYTEST_FLAGS) tests/real/network tests/tools/bench/test_faults.py tests/tools/bench/benchmarks/test_datastore.py
	$(BIN)/python -m tests.real.network.nemesis --seconds $(if $(VERIFY),300,60) $(OPTIONS)

## nine processes with all features under random faults must not leak; as root; OPTIONS="--seconds 7200"
soak: $(VENV)/.installed-dev
	@.ci/need ip:iproute2 nft:nftables
	$(BIN)/python -m tests.real.network.soak $(OPTIONS)

## benchmarks on six hosts in namespaces, over SSH; needs root on Debian or Ubuntu
many-hosts: $(VENV)/.installed-dev $(OPENSSH)/.installed
	OPENSSH=$(OPENSSH) $(REAL_TESTS) --timeout 600 $(PYTEST_FLAGS) tests/tools/bench/hosts

# The pods cannot write bytecode, and would compile each module at each start. A file's tests share a control plane.
## the manifest under a real control plane; needs root on Linux, and micromamba or conda
kubernetes: $(VENV)/.installed-dev kubernetes-servers
	$(BIN)/python -m compileall -q rapid && $(BIN)/python -c 'import deploy.kubernetes.web, uvicorn'
	PATH="$(KUBERNETES)/bin:$$PATH" $(REAL_TESTS) --dist loadfile --exitfirst --verbose $(PYTEST_FLAGS) tests/real/deploy

## a real Prometheus discovers and scrapes a cluster; tests of the alert rules
prometheus: $(VENV)/.installed-dev prometheus-servers
	PATH="$$PATH:$(PROMETHEUS)/usr/bin" $(BIN)/python -m pytest -m prometheus $(PYTEST_FLAGS) tests/real/deploy

## placement, shared pools and the fencing recipe with a real PostgreSQL server
postgres: $(VENV)/.installed-dev postgres-servers
	$(BIN)/python -m pytest -m postgres $(PYTEST_FLAGS) tests/declarative tests/features/work/test_shared_pools.py tests/features/work/test_libraries.py \
		tests/repo/docs/test_fencing.py tests/repo/examples/test_invoices.py tests/repo/examples/test_tenants.py

# OPTIONS=--no-partitions runs without root; the histories come to build/linearizability
## calls on real processes under faults, checked by Porcupine; needs Go 1.27, and root on Linux
linearizability: $(VENV)/.installed-dev
	@.ci/need $(if $(filter --no-partitions,$(OPTIONS)),,ip:iproute2 nft:nftables)
	$(BIN)/python -m tests.real.linearizability $(if $(VERIFY),--faults 6,--only memory store locks early-save) $(OPTIONS)

# in a network of its own, because one of tooz's tests needs a fixed port to be closed
## the tests of tooz, from its wheel, against the example driver; needs Linux
tooz: $(VENV)/.installed-dev build/tooz/.installed
	PYTHONPATH=$(abspath build/tooz) unshare $(if $(filter 0,$(shell id -u)),,--map-root-user) --net \
		sh -c 'ip link set lo up && $(BIN)/python -m tests.features.locking.tooz_suite $(PYTEST_FLAGS)'

## the rendezvous handler under real PyTorch, which takes 6 GB of disk
torchrun-handler: $(PYTORCH)/.installed
	$(PYTORCH)/bin/python -m pytest --quiet --noconftest --config-file /dev/null --rootdir . -p no:cacheprovider tests/features/torchrun/test_handler.py

## random worlds of one KIND; WORLDS=1000, FIRST_SEED=0; OPTIONS=--help lists the kinds
worlds: $(VENV)/.installed-dev
	$(RUN_WORLDS) $(KIND) $(OPTIONS)

## the two kinds of worlds for `rapid status`
worlds-status: $(VENV)/.installed-dev
	$(RUN_WORLDS) planned $(OPTIONS)
	$(RUN_WORLDS) faulty $(OPTIONS)

## the worlds of the protocol, with the options of `rapid simulate`
worlds-protocol: $(VENV)/.installed-dev
	$(BIN)/rapid simulate $(WORLD_SEEDS) --jobs $(JOBS) $(OPTIONS)

##@ Benchmarks

# small windows and one run each: it shows only that the benchmarks work
SMOKE := bootstrap bootstrap-cold crash idle churn --nodes 5 --runs 1 --settle 0.2 --window 1 --restarts 1 \
	--db build/bench-smoke.sqlite
## every benchmark once, with few processes, and a report
bench-smoke: $(VENV)/.installed-bench
	mkdir -p build
	rm -f build/bench-smoke.sqlite
	$(BIN)/rapid bench run $(SMOKE) --peers rapid,rapid-embedded --simulated 100
	$(BIN)/rapid bench run $(SMOKE) --peers kinship || echo "warning: the peer kinship has failed; see the report" >&2
	$(BIN)/rapid bench report build/bench-smoke.sqlite --out build/bench-smoke

# see docs/internals/benchmarking.md; the report comes to build/paper
## the paper's experiments and all figures of the manual; INVENTORY=hosts.yml, PARTS=..., OPTIONS=--help
paper: $(VENV)/.installed-paper
	$(BIN)/python -m benchmarks.paper $(if $(INVENTORY),--inventory "$(INVENTORY)") $(addprefix --parts ,$(PARTS)) \
		--pytorch $(PYTORCH)/bin/python $(OPTIONS)

# see benchmarks/README.md; the figures and tables come to build/applications
## nginx behind the views of several libraries; OPTIONS=... for it
service-discovery: $(VENV)/.installed-bench
	$(BIN)/python -m benchmarks.applications.discovery $(OPTIONS)

## a store around a black hole, as root; OPTIONS=... for it
datastore: $(VENV)/.installed-bench
	$(BIN)/python -m benchmarks.applications.datastore $(OPTIONS)

## who does exclusive work while faults occur, as root; OPTIONS=... for it
exclusive: $(VENV)/.installed-bench
	$(BIN)/python -m benchmarks.exclusive.faults $(OPTIONS)

## the CPU time of each feature through each interface; CASES="locks shards", OPTIONS=--help
features: $(VENV)/.installed-test
	$(BIN)/python -m benchmarks.features $(CASES) $(OPTIONS)

## locks beside kazoo's on three ZooKeeper servers; needs Debian's package zookeeper; OPTIONS=--help
bench-locks: $(VENV)/.installed-bench $(VENV)/.uv
	PYTHON=$(BIN)/python benchmarks/peers/zookeeper/build
	$(UV) pip install --quiet --python $(BIN)/python --require-hashes -r benchmarks/peers/zookeeper/requirements.txt
	$(BIN)/python -m benchmarks.locks $(OPTIONS)

## real training through faults, beside c10d; BACKENDS=rapid, OPTIONS=--help; needs root on Linux
torchrun: torchrun-handler
	$(PYTORCH)/bin/python -m benchmarks.torchrun $(addprefix --backends ,$(BACKENDS)) $(OPTIONS)

##@ Release

## the checks of a release; a second call resumes; OPTIONS="locks fuzz" or --help
long-checks: long-checks-install
	$(BIN)/python -m scripts.release.long_checks $(OPTIONS)

# beforehand, because two checks run at a time
long-checks-install: $(VENV)/.installed-dev $(VENV)/.installed-fuzz $(VENV)/.installed-mutants servers test-programs

## wheel and sdist into dist/
package: $(VENV)/.uv
	rm -rf dist
	$(UV) build --quiet --build-constraint $(LOCK)

## the package, checked, installed into an empty environment and tried
check-wheel: package $(VENV)/.installed-package
	rm -rf build/tried
	$(BIN)/twine check --strict dist/*
	$(BIN)/python -m scripts.release.description dist/*.whl
	$(BIN)/python -m venv build/tried
	build/tried/bin/python -m pip --disable-pip-version-check --quiet install --constraint $(LOCK) dist/*.whl
	cd build/tried && bin/python -P ../../scripts/release/smoke.py

# the extra is added as the error messages say
## the same, then built again and compared, and tried with `rapid bench`
check-package: check-wheel
	$(BIN)/python -m scripts.release.archives dist
	build/tried/bin/python -m pip --disable-pip-version-check --quiet install --constraint $(LOCK) --no-compile 'rapid-membership[bench]'
	build/tried/bin/python -P scripts/release/installed_bench.py

# see docs/internals/verification.md
## upgrades from the last release, the minimum dependencies, packages beside the library
compat: $(VENV)/.installed-dev $(VENV)/.uv
	$(BIN)/python -m tests.compat $(if $(VERIFY),--verify) $(OPTIONS)

# in a network with only loopback, where namespaces are available; needs openssl
## the wheel under the newest tracing libraries, profilers and debuggers; OPTIONS="--only sentry"
neighbours: $(VENV)/.installed-dev $(VENV)/.uv
	$(BIN)/python -m tests.real.neighbours $(if $(VERIFY),--verify) $(OPTIONS) $(PYTEST_FLAGS)

## a member under the newest gevent, freezegun, uWSGI and other tools that patch or embed Python
hosts: $(VENV)/.installed-dev $(VENV)/.uv
	$(BIN)/python -m tests.real.neighbours --only hosts $(OPTIONS) $(PYTEST_FLAGS)

# OPTIONS=--brief runs the part that .ci/nightly takes; both need root, or the right to create user namespaces
## the portable tests with a Windows CPython under Wine; needs Debian on x86-64, and its 3.15 on conda-forge
windows: $(VENV)/.installed-dev $(VENV)/.uv wine
	$(WINE) python.exe -m pytest --part=everyday --part=library --timeout 600 $(OPTIONS) $(PYTEST_FLAGS)
	$(WINE) $(BIN)/python -m pytest --timeout 600 tests/real/platforms/test_mixed.py

## the portable tests under an imitation of macOS
macos: $(VENV)/.installed-dev
	@.ci/need ip:iproute2
	$(BIN)/python -m tests.real.platforms.macos python -m pytest --part=everyday --part=library $(OPTIONS) $(PYTEST_FLAGS)

# What the targets above install

# for .ci/nightly, whose steps run side by side: apt takes a lock, and an installation would disturb running tests
servers: $(VENV)/.installed-failover $(VENV)/.installed-web $(OPENSSH)/.installed kubernetes-servers postgres-servers prometheus-servers
	@.ci/need redis-server:redis-server

postgres-servers:
	@ls /usr/lib/postgresql/*/bin/initdb >/dev/null 2>&1 || .ci/need initdb:postgresql
	@.ci/need pgbouncer:pgbouncer

wine:
	@.ci/need /usr/lib/wine/wine64:wine64 wine:wine x86_64-w64-mingw32-ld:binutils-mingw-w64-x86-64 ip:iproute2 nft:nftables

# the server is only unpacked, so that no service starts and no host key or account is created
$(OPENSSH)/.installed:
	@command -v apt-get >/dev/null && [ "$$(id -u)" = 0 ] || { echo "make many-hosts needs root and apt-get" >&2; exit 1; }
	apt-get update -qq
	@.ci/need ssh:openssh-client ip:iproute2 nft:nftables
	rm -rf $(OPENSSH)
	mkdir -p $(OPENSSH)
	cd $(OPENSSH) && apt-get download -qq -o APT::Sandbox::User=root openssh-server \
		$$(apt-get install --simulate --no-install-recommends openssh-server | awk '/^Inst lib/ { print $$2 }')
	cd $(OPENSSH) && for package in *.deb; do dpkg-deb --extract $$package . && rm $$package; done
	@touch $@

kubernetes-servers: $(KUBERNETES)/.installed-with-dns
	@.ci/need ip:iproute2 nft:nftables tini:tini

$(KUBERNETES)/.installed-with-dns:
	@test -n "$(CONDA)" || { echo "the control plane comes from conda-forge: install micromamba, mamba or conda" >&2; exit 1; }
	rm -rf $(KUBERNETES)
	$(CONDA) create --quiet --yes --prefix $(KUBERNETES) --override-channels --channel conda-forge \
		kubernetes-server=$(KUBERNETES_VERSION) kubernetes-client=$(KUBERNETES_VERSION) etcd bubblewrap coredns
	@touch $@

build/tooz/.installed: examples/tooz_driver/rapid_tooz.py examples/tooz_driver/pyproject.toml | $(VENV)/.uv
	rm -rf build/tooz
	$(UV) pip install --quiet --python $(BIN)/python --target build/tooz --only-binary tooz ./examples/tooz_driver \
		tooz==9.2.0 testtools fixtures etcd3gw sysv-ipc pymemcache redis
	@touch $@

$(PYTORCH)/.installed: pyproject.toml | $(VENV)/.uv
	$(UV) venv --quiet --allow-existing --python $(BIN)/python $(PYTORCH)
	$(UV) pip install --quiet --python $(PYTORCH)/bin/python --editable . 'torch>=2.16' numpy pytest
	@touch $@

prometheus-servers: $(if $(shell command -v prometheus >/dev/null && command -v promtool; true),,$(PROMETHEUS)/.installed)

# Debian's package is only unpacked, so that no service starts
$(PROMETHEUS)/.installed:
	@command -v apt-get >/dev/null || { echo "there is no apt-get: put prometheus and promtool on the PATH" >&2; exit 1; }
	rm -rf $(PROMETHEUS)
	mkdir -p $(PROMETHEUS)
	cd $(PROMETHEUS) && { apt-get download -qq prometheus || { apt-get update -qq && apt-get download -qq prometheus; }; }
	cd $(PROMETHEUS) && dpkg-deb --extract prometheus_*.deb . && rm prometheus_*.deb
	@touch $@
