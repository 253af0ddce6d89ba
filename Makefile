# Boreal's entry points. Each does its own setup: a fresh machine needs only Python, its venv
# module and make. The version in .python-version is preferred: all dependencies have wheels for it.
WANTED_PYTHON := python$(file <.python-version)
PYTHON ?= $(shell $(WANTED_PYTHON) -c 'import ensurepip' 2>/dev/null && echo $(WANTED_PYTHON) || echo python3)
CHECK_PYTHON := import sys; sys.version_info >= (3, 14) or \
                sys.exit("Boreal needs Python 3.14 or later. Install it, or name it: make PYTHON=PATH")
SEEDS  ?= 1,2,3,4,5,6,7,8,9,10
AGAINST ?= local
PORT    ?= 54330
DELAY   ?= 80ms
VENV   := .venv
ORACLE := tests/integration/redo/test_oracle.py
BIN    := $(VENV)/bin
STAMP  := $(VENV)/.installed
EXTRAS_STAMP := $(VENV)/.installed-extras
# boreal/installation/extras.py and build_support/aws.sh wait for this lock.
EXTRAS_LOCK := $(VENV)/.installing-extras
DEV_STAMP := $(VENV)/.installed-dev
PIP    := $(BIN)/pip --quiet --disable-pip-version-check
PACKAGES := aws_api boreal boreal_cli boreal_console boreal_launcher compute_node control_plane data_import db_proxy kubernetes_operator lab storage_node warehouse
C_FILES := $(shell find $(PACKAGES) -name "*.[ch]")
DEV_EXTRAS := dev $(shell command -v cc >/dev/null || echo compiler)
UV_INSTALL = build_support/uv.sh $(BIN) pip install --python $(BIN)/python --constraint constraints.txt
SUBMAKE = $(MAKE) --silent --no-print-directory
# A second make waits, and then finds the stamp up to date.
LOCKED_MAKE = mkdir -p build && flock build/install.lock $(SUBMAKE)
PYTEST := $(BIN)/python -m pytest
RUN_SUITES := $(BIN)/python -m tests.suites
RUN_LONG = $(BIN)/python -m tests.long --suites="$(SUITES)" --since="$(SINCE)"
ON_KUBELETS = BOREAL_TEST_DRIVER="$(DRIVER)" BOREAL_TEST_CONTEXT="$(CONTEXT)" BOREAL_TEST_OVERLAY="$(OVERLAY)"
DOWNLOAD := $(BIN)/python -m boreal.engines.postgres.installation
CLANG_FORMAT = $(BIN)/clang-format $(shell find $(PACKAGES) tests -name "*.[ch]")

# A cluster starts many Python processes; each would compile all of Boreal again.
unexport PYTHONDONTWRITEBYTECODE

# Containers need only Docker, make and a POSIX shell. docker compose is a plugin or, on older systems, a program of its own.
IMAGE  ?= boreal:dev
RELEASE = $(lastword $(shell grep '^__version__ = ' boreal/__init__.py | tr -d '"'))
WHEELS := deploy/wheels
DOWNLOAD_BUILDS = $(BIN)/python -m boreal.local.install_builds --download-only deploy/builds $(ENGINE_VERSIONS)
SECRETS ?= deploy/secrets
CONTAINERS := control endpoints sn-1 sn-2 sn-3 sn-4 sn-5 sn-6 sn-7 sn-8 sn-9 db-1 db-2 db-3 aws replicator warehouse
COMPOSE  = COMPOSE_PROJECT_NAME=$(PROJECT) \
           $(shell docker compose version >/dev/null 2>&1 && echo docker compose || echo docker-compose) \
           --file deploy/docker-compose.yml $(COMPOSE_FILES)
PROJECT = $(or $(COMPOSE_PROJECT_NAME),$(shell deploy/compose-project.sh))
# Compose 1 gives up after a minute, which a busy machine can need to publish the endpoints' ports.
export COMPOSE_HTTP_TIMEOUT ?= 300
# Only Linux has further loopback addresses: see deploy/docker-compose.addresses.yml.
ifneq ($(shell uname -s),Linux)
export BOREAL_ADDRESSES ?= one
endif
# A container tells the socket's group, because Docker's engine may be in a virtual machine.
WITH_RUNTIME = BOREAL_DOCKER_GID=$$(docker run --rm --network none --entrypoint stat \
               --volume /var/run/docker.sock:/socket $(IMAGE) -c %g /socket) \
               $(COMPOSE) --file deploy/docker-compose.runtime.yml
# Those of the Docker runtime, and those of `docker compose run`, which `down` leaves.
FURTHER_CONTAINERS = docker ps --all --quiet --filter label=boreal.project=$(PROJECT) && \
                     docker ps --all --quiet --filter label=com.docker.compose.project=$(PROJECT) \
                     --filter label=com.docker.compose.oneoff=True
IN_STACK = BOREAL_STACK=$(PROJECT) deploy/exec.sh
REMOTE = $(IN_STACK) </dev/null boreal
# In the project `boreal`, Compose would advise to remove the container of compose.yaml as an orphan.
COMPOSE_UP = $(if $(filter boreal,$(PROJECT)),COMPOSE_IGNORE_ORPHANS=true) \
             $(if $(RUNTIME),$(WITH_RUNTIME),$(COMPOSE) --file deploy/docker-compose.no-runtime.yml) up --detach
ASK_CLUSTER = $(IN_STACK) <deploy/ask_cluster.py python3 -
AUTHORITY = --authority="$(abspath $(SECRETS))/tls/ca.crt"

.PHONY: test presubmit durations test-all test-unit test-integration test-e2e test-safety test-monitoring test-imports test-backups test-regions test-serverless test-versions test-zero-etl test-fleet test-packaging test-kubernetes
.PHONY: install setup constraints lock-engines up down global-up global-down long long-status coverage chaos lab lab-mysql simulate differential oracle sanitizers check format bench bench-mysql soak failover lag readers proto clean
.PHONY: _install-core _install-dependencies _install-package _install-bytecode _install-engine _start-extras _download-builds
.PHONY: image kubernetes wheels secrets compose-start compose-up compose-clone compose-down containers
.PHONY: help docs conformance arm large-volume compose-global-up compose-global-down

##@ Install

# A failed download is not fatal here: `make check` and `boreal up --postgres DIR` work without it.
install: _install-core  ## install into .venv, build the C libraries, download PostgreSQL
	+@flock $(EXTRAS_LOCK) $(SUBMAKE) $(EXTRAS_STAMP)
	@$(DOWNLOAD) || true

help:              ## list the targets
	@awk -f build_support/help.awk Makefile

setup: install     ## install, and add the tools for tests, checks and benchmarks
	+@$(LOCKED_MAKE) $(DEV_STAMP)

# All that a cluster needs. Targets with an underscore are steps of others.
_install-core:
	+@$(LOCKED_MAKE) $(STAMP)

$(STAMP): pyproject.toml constraints.txt CMakeLists.txt $(wildcard build_support/*.py build_support/*.cmake build_support/*.h) $(C_FILES)
	@echo "installing into $(VENV) ..."
	@$(PYTHON) -c '$(CHECK_PYTHON)'
	@test -x $(BIN)/pip && $(BIN)/python -c '$(CHECK_PYTHON)' 2>/dev/null || \
		$(PYTHON) -m venv --clear --without-pip $(VENV)
	+@$(SUBMAKE) --jobs _install-package _install-bytecode _install-engine
	@touch $@

_install-dependencies:
	@test -x $(BIN)/pip || $(PYTHON) -m venv $(VENV)
	@$(PIP) install --constraint constraints.txt uv
	@$(UV_INSTALL) --requirement pyproject.toml

# The C build chooses its own number of jobs.
_install-package: _install-dependencies
	@unset MAKEFLAGS; $(UV_INSTALL) --reinstall-package boreal --editable .

# Otherwise all processes of the first cluster would compile bytecode at the same time.
_install-bytecode:
	@$(BIN)/python -m compileall -q $(PACKAGES)

# Early, to overlap with the C build. What needs the download tries again, and reports a failure.
_install-engine: _install-dependencies
	@$(DOWNLOAD) 2>/dev/null || true

$(EXTRAS_STAMP): pyproject.toml constraints.txt | $(STAMP)
	@echo "installing the AWS CLI, the console and the warehouse ..."
	@$(UV_INSTALL) --requirement pyproject.toml --extra=aws-cli --extra=console --extra=warehouse
	@touch $@

# The same in the background. The lock is taken first, so that every later command finds it held.
_start-extras: _install-core
	@$(SUBMAKE) --question $(EXTRAS_STAMP) && exit; \
	exec 9>>$(EXTRAS_LOCK); flock --nonblock 9 || exit 0; \
	test -e $(BIN)/aws || cp build_support/aws.sh $(BIN)/aws; \
	echo "installing the AWS CLI, the console and the warehouse in the background"; \
	nohup nice -n 19 $(SUBMAKE) $(EXTRAS_STAMP) </dev/null >$(VENV)/extras.log 2>&1 &

$(DEV_STAMP): $(STAMP) $(EXTRAS_STAMP)
	@echo "installing the development tools ..."
	@$(UV_INSTALL) --compile-bytecode --requirement pyproject.toml $(DEV_EXTRAS:%=--extra=%)
	@touch $@

clean:             ## stop the cluster, remove .venv; the downloaded PostgreSQL stays in the cache
	@test ! -x $(BIN)/boreal || $(BIN)/boreal down
	@test ! -e $(EXTRAS_LOCK) || flock $(EXTRAS_LOCK) true
	rm -rf $(VENV) build $(WHEELS)/postgresql* $(WHEELS)/mysql* $(WHEELS)/platform deploy/builds/*

##@ Run on this machine

up: _start-extras   ## start a cluster (ARGS="--port N --data-dir DIR")
	@$(BIN)/boreal up $(ARGS)

down: _install-core ## stop the cluster; its data stays
	@$(BIN)/boreal down $(ARGS)

# The regions' directories are beside the default one: /var/lib/boreal-us-east-2 for root.
GLOBAL_DIR ?= $$($(BIN)/python build_support/default_data_dir.py)

global-up: _start-extras ## a global cluster in two regions (DELAY=80ms, ENGINE=mysql)
	@$(BIN)/boreal up --data-dir "$(GLOBAL_DIR)-us-east-2" --region us-east-2 $(ENGINE:%=--engine %) $(ARGS)
	@$(BIN)/boreal up --data-dir "$(GLOBAL_DIR)-us-west-2" --region us-west-2 \
		--secondary-of "$(GLOBAL_DIR)-us-east-2" --round-trip $(DELAY)
	@$(BIN)/boreal global status --data-dir "$(GLOBAL_DIR)-us-east-2"

global-down: _install-core ## stop both regions; their data stays
	@$(BIN)/boreal down --data-dir "$(GLOBAL_DIR)-us-east-2"
	@$(BIN)/boreal down --data-dir "$(GLOBAL_DIR)-us-west-2"

##@ Test

test: setup        ## the unit and smoke tests; or any others (ARGS="tests/unit/quorum -k name")
ifdef ARGS
	@$(PYTEST) $(ARGS)
else
	@$(RUN_SUITES) --suites=unit,smoke
endif

presubmit: check   ## in ten minutes, the tests that a change is most likely to break (ARGS=--dry-run)
	@$(BIN)/python -m tests.presubmit $(ARGS)

durations: setup   ## record the last run's durations in tests/durations.txt (SUITES=unit)
	@$(RUN_SUITES) --record --suites="$(SUITES)"

test-all: setup    ## every suite, as CI runs them (SUITES=mysql,backups, ARGS=--resume)
	@$(RUN_SUITES) --suites="$(SUITES)" $(ARGS)

long: setup        ## more seeds, cases and data, and slow clients (MINUTES=30, SINCE=COMMIT, SUITES=regions)
	@$(RUN_LONG) $(MINUTES:%=--minutes=%) $(ARGS)

long-status: setup ## list the tests of `long` that have not passed since a commit (SINCE=COMMIT)
	@$(RUN_LONG) --status

coverage:          ## the lines of Python and C that CI's tests reach (SUITES=fleet)
	@PYTHON="$(PYTHON)" SUITES="$(SUITES)" tests/coverage.sh $(ARGS)

test-integration test-e2e: setup  ## the suites in this directory of tests/
	@$(RUN_SUITES) --suites=$(@:test-%=%) $(ARGS)

test-safety: setup ## durability and fencing, on both engines
	@$(RUN_SUITES) --suites=availability,mysql $(ARGS)

test-unit test-kubernetes test-packaging: setup  ## the suite in this directory of tests/
	@$(PYTEST) tests/$(@:test-%=%) $(ARGS)

test-backups test-fleet test-imports test-monitoring test-regions test-serverless test-versions test-zero-etl: setup  ## the end-to-end tests of this feature
	@$(PYTEST) tests/e2e/$(subst -,_,$(@:test-%=%)) $(ARGS)

conformance: setup ## count the cases that get Aurora's answer, and the known differences
	@$(BIN)/python -m tests.e2e.conformance $(ARGS)

containers: setup  ## builds, runs, breaks and removes a cluster of containers
	@$(PYTEST) tests/deploy $(ARGS)

##@ Check and generate

check: setup       ## format, lint, types, imports, stubs
	@$(BIN)/ruff format --check --quiet .
	@$(BIN)/ruff check --quiet .
	@$(BIN)/python build_support/check_docstrings.py $(PACKAGES) bench build_support deploy proto
	@$(CLANG_FORMAT) --dry-run --Werror
	@$(BIN)/mypy
	@$(BIN)/lint-imports --no-logo
	@$(BIN)/python proto/generate.py --check

format: setup      ## format Python and C
	@$(CLANG_FORMAT) -i
	@$(BIN)/ruff format --quiet .
	@$(BIN)/ruff check --quiet --fix .

docs: setup        ## the manual as a web site in build/docs; fails on a broken link (ARGS=--serve)
	@$(BIN)/python build_support/docs_site.py $(ARGS)

proto: setup       ## regenerate boreal/rpc/generated from proto/
	@$(BIN)/python proto/generate.py

constraints:       ## pin the newest versions that pyproject.toml allows
	@$(PYTHON) -m venv --clear build/constraints
	@build/constraints/bin/pip install --quiet '.[dev,console,warehouse,container,compiler]'
	@sed -i '2,$$d' constraints.txt
	@build/constraints/bin/pip freeze --exclude boreal >> constraints.txt
	@rm -rf build/constraints

lock-engines: $(STAMP)  ## lock the newest conda packages of the bundled engines (ARGS=--platform=linux-aarch64)
	@$(BIN)/python -m boreal.local.lock_builds $(ARGS)

##@ Inject faults, and test at length

chaos: setup       ## many seeds of random failures (SEEDS=1,2,3)
	@$(BIN)/boreal experiment run chaos --seed $(SEEDS)

lab: setup         ## every experiment that comes with Boreal (ARGS="--seed 2", AGAINST=compose, ENGINE=mysql)
	@$(BIN)/boreal experiment run --against $(AGAINST) --engine $(or $(ENGINE),postgres) $(ARGS) \
		$$($(BIN)/boreal experiment list --against $(AGAINST) --engine $(or $(ENGINE),postgres) | cut -d' ' -f1)

lab-mysql: setup   ## MySQL's five durability experiments, each with ten seeds (SEEDS=1,2,3)
	@$(BIN)/boreal experiment run --seed $(SEEDS) $(ARGS) mysql-writer-lost mysql-writer-frozen \
		mysql-zone-lost mysql-zone-and-node-lost mysql-ddl-cuts

simulate: setup    ## the WAL path's code, and the models of regions and of the control plane (SEEDS=1-1000)
	@$(BIN)/python -m tests.simulation seeds $(SEEDS)
	@$(BIN)/python -m tests.quorum.regions $(SEEDS)
	@$(BIN)/python -m tests.control_plane.play $(SEEDS)

differential: ENGINE_VERSIONS = 17.9 18.6 8.4.0
differential: setup $(if $(filter local no,$(AGAINST) $(BUILD)),,_download-builds image)  ## random operations against a stock server (SEEDS=1-3 ENGINE=mysql AGAINST=compose ARGS=--help)
	@$(ON_KUBELETS) $(BIN)/python -m tests.differential --seeds=$(SEEDS) --against=$(AGAINST) \
		--engine=$(or $(ENGINE),postgres) $(ARGS)

large-volume: setup  ## caches, space and background work at a size, with thin pages (GIB=100)
	@BOREAL_TEST_VOLUME_GIB=$(or $(GIB),1) $(BIN)/python -m pytest -m '' -svx \
		tests/e2e/fleet/test_large_volume.py $(ARGS)

oracle: setup      ## redo against PostgreSQL, many seeds of random SQL (SEEDS=1,2,3 POSTGRES=18.6)
	@BOREAL_REDO_POSTGRES=$(or $(POSTGRES),bundled) BOREAL_REDO_SEEDS=$(SEEDS) $(BIN)/python -m pytest $(ORACLE) -q

SANITIZED_TESTS := tests/differential tests/e2e/fleet/test_full_disk.py \
	$(addprefix tests/integration/compute_node/,test_commit_wait.py test_group_commit.py) \
	$(addprefix tests/e2e/availability/,test_durability.py test_failover.py) \
	$(addprefix tests/e2e/mysql/,test_writer.py test_readers.py)
sanitizers: setup  ## the differential test, commits, full disks and failovers under ASan and UBSan (ARGS="-m long")
	@$(PYTEST) --sanitize $(SANITIZED_TESTS) $(ARGS)

arm: setup         ## the storage node, redo and a fleet on 64-bit Arm, emulated if need be (ARGS=--compile-only)
	@$(BIN)/python build_support/arm.py $(ARGS)

# BUILD=no uses the existing image. DRIVER, CONTEXT and OVERLAY choose another cluster than kind.
kubernetes: ENGINE_VERSIONS = 17.9 8.4.0
kubernetes: $(DEV_STAMP) $(if $(filter no,$(BUILD)),,_download-builds image)  ## on real kubelets: clusters come and go, nodes die (ARGS="-k clone")
	@$(ON_KUBELETS) $(PYTEST) tests/kubernetes -m kubernetes -q -s $(ARGS)

##@ Run in containers

# With Docker's containerd store an attestation gives each cached build a new id, and Compose would
# recreate every container.
image:             ## the image of every process (IMAGE=boreal:dev, ENGINE_VERSIONS=17.9)
	BUILDX_NO_DEFAULT_ATTESTATIONS=1 docker build --force-rm --tag $(IMAGE) --file deploy/Dockerfile \
		--build-arg ENGINE_VERSIONS="$(ENGINE_VERSIONS)" --build-arg BOREAL_CONDA_CHANNEL \
		--build-arg BOREAL_DEBIAN_MIRROR $(BUILD_ARGS) .

wheels: setup      ## download all that `make image` needs, for a build without a network (Linux, Python 3.14)
	@$(BIN)/python deploy/download_wheels.py $(WHEELS)
	@$(DOWNLOAD) $(WHEELS)/postgresql-17 17
	@$(DOWNLOAD) $(WHEELS)/postgresql 16
	@$(BIN)/python -m boreal.engines.mysql.installation $(WHEELS)/mysql
	@$(BIN)/python build_support/build_inputs.py $(WHEELS)/build-inputs
	@$(DOWNLOAD_BUILDS)
	@uname -sm >$(WHEELS)/platform

# After `make wheels`, for the tests whose image has ENGINE_VERSIONS of their own.
_download-builds: $(STAMP)
	@test ! -e $(WHEELS)/platform || $(DOWNLOAD_BUILDS)

secrets: image     ## password, certificates and access keys for the containers, made once
	@BOREAL_IMAGE=$(IMAGE) deploy/make-secrets.sh $(SECRETS) $(CONTAINERS)

# A recipe that names $(MAKE) itself would run even with --dry-run.
STOP_STACK = $(MAKE) --no-print-directory compose-down ARGS=

compose-start: image secrets
	$(if $(filter-out docker,$(RUNTIME)),$(error RUNTIME is docker or empty))
	$(if $(filter-out all one,$(BOREAL_ADDRESSES)),$(error BOREAL_ADDRESSES is all or one))
	$(if $(filter-out postgres mysql,$(ENGINE)),$(error ENGINE is postgres or mysql))
	@# Processes of different releases refuse each other, so all containers stop before any is replaced.
	@running=$$($(COMPOSE) exec -T control boreal --version 2>/dev/null </dev/null) || exit 0; \
		test "$${running##* }" = "$(RELEASE)" || $(STOP_STACK)
	@# The control plane starts first: it knows the engine of a cluster that exists already.
	BOREAL_ENGINE=$(ENGINE) $(COMPOSE_UP) control aws
	@engine=$$($(ASK_CLUSTER) main --expect="$(ENGINE)") && BOREAL_ENGINE=$$engine $(COMPOSE_UP)

compose-up: compose-start  ## a cluster in containers (ENGINE=mysql, RUNTIME=docker, COMPOSE_PROFILES=observe)
	@$(REMOTE) wait --readers 2
	@$(ASK_CLUSTER) main $(AUTHORITY) --dsn 127.0.0.1 $${BOREAL_WRITER_PORT:-54320}

compose-clone:     ## a clone, in a container of its own (NAME=dev PORT=54330)
	@$(REMOTE) clone $(NAME) --port $(PORT)
	@# With a runtime, the control plane has started the instance.
	@$(COMPOSE) exec -T control printenv BOREAL_RUNTIME >/dev/null || \
		$(COMPOSE) run --detach --no-deps --name $${BOREAL_PREFIX-}$(NAME) --publish 127.0.0.1:$(PORT):5432 \
		-e BOREAL_CLUSTER=$(NAME) -e BOREAL_ADVERTISE=$${BOREAL_PREFIX-}$(NAME) -e BOREAL_HANDOVER_DIR=/tmp \
		db-1 compute_node --name=db-1 --engine=$$($(ASK_CLUSTER) $(NAME))
	@$(ASK_CLUSTER) $(NAME) $(AUTHORITY) --dsn 127.0.0.1 $(PORT)

compose-down:      ## stop and remove the containers; what is stored stays (ARGS=--volumes deletes it)
	@# The control plane stops first, or it would replace the containers that it started.
	@$(COMPOSE) stop control warehouse
	@further=$$($(FURTHER_CONTAINERS)) && test -z "$$further" || \
		{ docker stop $$further && docker rm --force --volumes $$further; } >/dev/null
	@# The replicator uploads the last commits while the storage nodes still run.
	@$(COMPOSE) stop db-1 db-2 db-3 && $(COMPOSE) stop replicator
	COMPOSE_PROFILES=observe,object-store,spares $(COMPOSE) down $(ARGS) || \
		deploy/compose-leftovers.sh $(PROJECT) $(ARGS)

COMPOSE_GLOBAL = MAKE="$(MAKE)" SECRETS=$(SECRETS) DELAY=$(DELAY) deploy/compose-global.sh

compose-global-up: image  ## a global cluster in two regions of containers (DELAY=80ms, ENGINE=mysql)
	@$(COMPOSE_GLOBAL) up

compose-global-down:  ## stop both regions; what is stored stays (ARGS=--volumes deletes it)
	@$(COMPOSE_GLOBAL) down

##@ Measure

bench: setup       ## sustained load beside a stock quorum (ARGS="--engine mysql --phases writes=60")
	@$(BIN)/python -m bench $(ARGS)

bench-mysql: setup ## MySQL's sustained load; start and clone of 2 GB (ARGS="--only throughput")
	@$(BIN)/python -m bench.mysql $(ARGS)

soak: setup        ## steady load for long: size, memory, errors (MINUTES=30)
	@$(BIN)/python -m bench.soak --minutes $(or $(MINUTES),30) $(ARGS)

failover: setup    ## writers killed, frozen and moved under load; ledgers checked (ARGS="--planned 0")
	@$(BIN)/python -m bench.failover $(ARGS)

lag: setup         ## how far readers are behind a steady load (ARGS="--rate 500 --readers 3")
	@$(BIN)/python -m bench.lag $(ARGS)

readers: setup     ## how soon a new reader answers (ARGS="--mb 500 --readers 3")
	@$(BIN)/python -m bench.readers $(ARGS)
