# One image for every process of a cluster; the command says which one it is. `make image` builds it.
#
# Python packages come from deploy/wheels if there are any (`make wheels`), else from PyPI: with them
# the build needs no package registry. PostgreSQL is the one that `make setup` has fetched.

# --- stage 1: everything is installed, and what PostgreSQL loads is compiled ------------------------
FROM python:3.11-slim-bookworm AS build
ENV PIP_DISABLE_PIP_VERSION_CHECK=1 PIP_NO_CACHE_DIR=1 PIP_ROOT_USER_ACTION=ignore
WORKDIR /source
COPY deploy/wheels/ /wheels/
COPY pyproject.toml .
# What Boreal needs, before Boreal itself: this layer stays while only our own code changes.
RUN set -eu; \
    python3 -m venv /opt/boreal; \
    python3 -c 'import tomllib; project = tomllib.load(open("pyproject.toml", "rb"))["project"]; \
extra = project["optional-dependencies"]; \
print(*project["dependencies"], *extra["container"], *extra["compiler"], *extra["kubernetes"], sep="\n")' > /needed.txt; \
    if ls /wheels/*.whl >/dev/null 2>&1; then export PIP_NO_INDEX=1 PIP_FIND_LINKS=/wheels; fi; \
    /opt/boreal/bin/pip install --quiet --requirement /needed.txt 'setuptools>=77'
COPY deploy/postgresql/ postgresql/
RUN if [ -d postgresql/installed ]; then mv postgresql/installed /opt/boreal/postgresql; fi
COPY boreal/ boreal/
COPY storage_node/ storage_node/
COPY compute_node/ compute_node/
COPY control_plane/ control_plane/
COPY kubernetes_operator/ kubernetes_operator/
COPY aws_api/ aws_api/
COPY lab/ lab/
# Made here and found there: compute nodes share this engine directory. Then the tools go.
RUN set -eu; \
    /opt/boreal/bin/pip install --quiet --no-index --no-deps --no-build-isolation .; \
    cd /; \
    /opt/boreal/bin/python3 -c 'from pathlib import Path; from boreal import native; \
from boreal.compiling import PREPARED; from boreal.engines.postgres.binaries import find_engine; \
from compute_node import module, shim; from storage_node.log import quick_append; \
from boreal.engines.postgres.redo import compiled; \
engine = Path("/opt/boreal/engine"); native.build(PREPARED); compiled.build(PREPARED); \
quick_append.LIBRARY.build(PREPARED); shim.build(engine); module.build(engine); find_engine(engine)'; \
    /opt/boreal/bin/pip uninstall --quiet --yes ziglang setuptools pip

# --- stage 2: what runs ----------------------------------------------------------------------------
FROM python:3.11-slim-bookworm
# The directories exist with their owner, so that a volume that is mounted there begins as theirs.
RUN groupadd --gid 10001 boreal \
    && useradd --uid 10001 --gid 10001 --home-dir /var/lib/boreal --no-create-home boreal \
    && install --directory --owner=10001 --group=10001 \
        /var/lib/boreal /var/lib/boreal/data /var/lib/boreal/handover /etc/boreal
COPY --from=build /opt/boreal /opt/boreal
ENV PATH=/opt/boreal/bin:$PATH \
    PYTHONUNBUFFERED=1 \
    BOREAL_HOST=0.0.0.0 \
    BOREAL_DATA_DIR=/var/lib/boreal/data \
    BOREAL_ENGINE_DIR=/opt/boreal/engine \
    BOREAL_PASSWORD_FILE=/etc/boreal/master-password
USER 10001:10001
WORKDIR /var/lib/boreal
# dumb-init reaps the backends that a killed PostgreSQL leaves. --single-child: a signal is for the
# service, which ends its own children in order.
ENTRYPOINT ["dumb-init", "--single-child", "--", "python3", "-P", "-m"]
CMD ["boreal.command.main", "--help"]
