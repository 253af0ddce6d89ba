# Boreal's entry points. Each does the set-up it needs: a fresh machine wants only Python 3.11, its
# venv module and make. Debian's own Python does Boreal's work in a sixth less CPU than one compiled
# without profile-guided optimization, as pyenv does unless told to: it is preferred where it is.
PYTHON ?= $(shell /usr/bin/python3.11 -c 'import ensurepip' 2>/dev/null && echo /usr/bin/python3.11 || echo python3)
SEEDS  ?= 1,2,3,4,5,6,7,8,9,10
MINUTES ?= 30
AGAINST ?= local
PORT    ?= 54330
VENV   := .venv
# Lists what it met, over all its tests: one process.
ORACLE := tests/redo/test_oracle.py
BIN    := $(VENV)/bin
STAMP  := $(VENV)/.installed
PIP    := $(BIN)/pip --quiet --disable-pip-version-check
PACKAGES := aws_api boreal boreal_cli compute_node control_plane kubernetes_operator lab storage_node
C_FILES := $(shell find $(PACKAGES) -name "*.[ch]")
EXTRAS := dev,kubernetes$(shell command -v cc >/dev/null || echo ,compiler)
POSTGRESQL := deploy/postgresql/.fetched

# A cluster is many short-lived Pythons: each would compile all of Boreal again.
unexport PYTHONDONTWRITEBYTECODE

# What runs in containers; docker compose is a plugin or, on older systems, a program of its own.
IMAGE  ?= boreal:dev
WHEELS := deploy/wheels
SECRETS ?= deploy/secrets
CONTAINERS := control endpoints sn-1 sn-2 sn-3 sn-4 sn-5 sn-6 db-1 db-2 db-3 aws
COMPOSE  = $(shell docker compose version >/dev/null 2>&1 && echo docker compose || echo docker-compose) \
           --file deploy/docker-compose.yml --project-name $${COMPOSE_PROJECT_NAME:-boreal}

.PHONY: setup up down test long chaos lab simulate oracle check format bench soak failover lag readers proto clean
.PHONY: image kubernetes wheels secrets compose-up compose-clone compose-down containers

setup: $(STAMP) $(POSTGRESQL)

$(STAMP): pyproject.toml constraints.txt CMakeLists.txt build_support/backend.py $(C_FILES)
	@test -x $(BIN)/pip || $(PYTHON) -m venv --clear $(VENV)
	@echo "installing into $(VENV) ..."
	@$(PIP) install --constraint constraints.txt --editable '.[$(EXTRAS)]'
	@# Otherwise all processes of the first cluster would compile bytecode at the same time.
	@$(BIN)/python -m compileall -q $(PACKAGES)
	@touch $@

$(POSTGRESQL): deploy/postgresql/fetch.py $(STAMP)
	@echo "fetching PostgreSQL 16 from conda-forge ..."
	@$(BIN)/python $< || echo "that failed: until \`$(BIN)/python $<\` can fetch it, there is one without contrib"
	@touch $@

up: setup          ## start a cluster (ARGS="--port N --data-dir DIR")
	@$(BIN)/boreal up $(ARGS)

down: setup        ## stop it
	@$(BIN)/boreal down $(ARGS)

test: setup        ## the test suite, or part of it (ARGS="tests/quorum -k name")
ifdef ARGS
	@$(BIN)/python -m pytest $(ARGS)
else
	@$(BIN)/python -m pytest --numprocesses=5 --dist=loadscope --no-loadscope-reorder
endif

long: setup        ## the tests that take too long for every run
	@$(BIN)/python -m pytest -m long --numprocesses=3 --dist=loadscope

containers: setup  ## the test of the containers: builds, runs, breaks and removes a cluster of them
	@$(BIN)/python -m pytest -m containers $(ARGS)

check: setup       ## format, lint, types, imports, stubs
	@$(BIN)/ruff format --check --quiet .
	@$(BIN)/ruff check --quiet .
	@$(BIN)/mypy
	@$(BIN)/lint-imports --no-logo
	@$(BIN)/python proto/generate.py --check

format: setup      ## let ruff put the code into shape
	@$(BIN)/ruff format --quiet .
	@$(BIN)/ruff check --quiet --fix .

chaos: setup       ## many seeds of random failures (SEEDS=1,2,3)
	@BOREAL_CHAOS_SEEDS=$(SEEDS) $(BIN)/python -m pytest tests/cluster/test_chaos.py -q -s

lab: setup         ## every experiment that comes with Boreal (ARGS="--seed 2", AGAINST=compose)
	@$(BIN)/boreal experiment run --against $(AGAINST) $(ARGS) \
		$$($(BIN)/boreal experiment list --against $(AGAINST) | cut -d' ' -f1)

simulate: setup    ## the simulators of the quorum and the control plane (SEEDS=1-1000)
	@$(BIN)/python -m tests.quorum $(SEEDS)
	@$(BIN)/python -m tests.control_plane $(SEEDS)

oracle: setup      ## redo against PostgreSQL, many seeds of random SQL (SEEDS=1,2,3)
	@BOREAL_REDO_SEEDS=$(SEEDS) $(BIN)/python -m pytest $(ORACLE) -q

image: $(POSTGRESQL)  ## the image of every process (IMAGE=boreal:dev)
	docker build --force-rm --tag $(IMAGE) --file deploy/Dockerfile .

wheels: setup      ## what the image needs of PyPI, for builds without one (Linux, Python 3.11)
	@$(BIN)/python -c 'import sys; sys.version_info[:2] == (3, 11) or sys.exit("Python 3.11 is needed: it is the image'"'"'s")'
	@rm -f $(WHEELS)/*.whl
	@$(BIN)/pip wheel --quiet --disable-pip-version-check --wheel-dir $(WHEELS) '.[container,compiler,kubernetes]' 'setuptools>=77'
	@rm -f $(WHEELS)/boreal-*.whl

# Readable by all within a directory that is closed: containers have an account of their own. At
# 127.0.16.128 clients find the readers, too, at the writer's port: AWS has one port for both.
secrets: setup     ## what the containers must not share with others, made once
	@test -d $(SECRETS) || mkdir -m 0700 $(SECRETS)
	@test -e $(SECRETS)/master-password || $(BIN)/python -c 'import secrets; print(secrets.token_hex(16))' > $(SECRETS)/master-password
	@chmod 0444 $(SECRETS)/master-password
	@$(BIN)/boreal certificates $(SECRETS)/tls $(addprefix --name=,$(CONTAINERS) boreal) --server-name=127.0.16.128
	@$(BIN)/boreal aws-keys $(SECRETS) --url=https://localhost:$${BOREAL_AWS_PORT:-7300} --authority=$(SECRETS)/tls/ca.crt
	@chmod 0444 $(SECRETS)/access-keys.json
	@chmod -R a+rX $(SECRETS)/tls/*/

kubernetes: image  ## on three machines of kind: clusters come and go, machines die (ARGS="-k clone")
	@$(BIN)/python -m pytest tests/kubernetes -n0 -m kubernetes -q -s $(ARGS)

compose-up: image secrets  ## a cluster in containers (COMPOSE_PROFILES=observe: with Prometheus and Grafana)
	$(COMPOSE) up --detach
	@$(BIN)/boreal --tls-dir $(SECRETS)/tls/boreal --control 127.0.0.1:$${BOREAL_CONTROL_PORT:-7000} wait --readers 2
	@echo "postgresql://boreal:$$(cat $(SECRETS)/master-password)@127.0.0.1:$${BOREAL_WRITER_PORT:-54320}/postgres"

compose-clone: setup  ## a clone of it, in a container of its own (NAME=dev PORT=54330)
	@$(BIN)/boreal --tls-dir $(SECRETS)/tls/boreal --control 127.0.0.1:$${BOREAL_CONTROL_PORT:-7000} clone $(NAME)
	@$(COMPOSE) run --detach --no-deps --name $${BOREAL_PREFIX-}$(NAME) --publish 127.0.0.1:$(PORT):5432 \
		-e BOREAL_CLUSTER=$(NAME) -e BOREAL_ADVERTISE=$${BOREAL_PREFIX-}$(NAME) -e BOREAL_HANDOVER_DIR=/tmp \
		db-1 compute_node --name=db-1
	@echo "postgresql://boreal:$$(cat $(SECRETS)/master-password)@127.0.0.1:$(PORT)/postgres"

compose-down:      ## stop it and remove the containers; what is stored stays (ARGS=--volumes: or not)
	COMPOSE_PROFILES=observe $(COMPOSE) down $(ARGS)

bench: setup       ## side by side with stock PostgreSQL (ARGS="--seconds 10")
	@$(BIN)/python -m bench $(ARGS)

soak: setup        ## steady load for long: size, memory, errors (MINUTES=30)
	@$(BIN)/python -m bench.soak --minutes $(MINUTES) $(ARGS)

failover: setup    ## writers killed, frozen and moved under load; ledgers checked (ARGS="--planned 0")
	@$(BIN)/python -m bench.failover $(ARGS)

lag: setup         ## how far readers are behind a steady load (ARGS="--rate 500 --readers 3")
	@$(BIN)/python -m bench.lag $(ARGS)

readers: setup     ## how soon a new reader answers (ARGS="--mb 500 --readers 3")
	@$(BIN)/python -m bench.readers $(ARGS)

proto: setup       ## regenerate boreal/rpc from proto/
	@$(BIN)/python proto/generate.py

clean:             ## stop the cluster, forget the installation
	@test ! -x $(BIN)/boreal || $(BIN)/boreal down
	rm -rf $(VENV) deploy/postgresql/installed $(POSTGRESQL)
