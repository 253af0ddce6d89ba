# One image for every process of a cluster; the command says which one it is. Without a command it
# runs a whole fleet. `make image` and `docker compose build` build it.
#
# Python packages come from PyPI, and PostgreSQL and MySQL from conda-forge or BOREAL_CONDA_CHANNEL.
# If `make wheels` has run on this architecture, they come from deploy/wheels and deploy/builds.

# --- Boreal's source, with the C apart: a change to Python code then compiles no C -----------------
FROM python:3.14-slim-bookworm AS source
WORKDIR /python
COPY aws_api/ aws_api/
COPY boreal/ boreal/
COPY boreal_cli/ boreal_cli/
COPY boreal_console/ boreal_console/
COPY boreal_launcher/ boreal_launcher/
COPY compute_node/ compute_node/
COPY control_plane/ control_plane/
COPY data_import/ data_import/
COPY db_proxy/ db_proxy/
COPY docs/ docs/
COPY kubernetes_operator/ kubernetes_operator/
COPY lab/ lab/
COPY storage_node/ storage_node/
COPY warehouse/ warehouse/
RUN set -eu; \
    chmod -R a+rX .; \
    for package in *; do mkdir -p /c/$package; done; \
    find . -name '*.[ch]' -exec cp --parents --target-directory=/c {} +; \
    find . -name '*.[ch]' -delete; \
    services=$(ls | grep -vx -e boreal -e boreal_launcher); \
    mkdir boreal_packages; \
    mv $services boreal_packages

# --- the Python packages that Boreal depends on ----------------------------------------------------
FROM python:3.14-slim-bookworm AS dependencies
ENV PIP_DISABLE_PIP_VERSION_CHECK=1 PIP_NO_CACHE_DIR=1 PIP_ROOT_USER_ACTION=ignore
WORKDIR /source
COPY deploy/wheels/ /wheels/
COPY pyproject.toml constraints.txt deploy/prune.py ./
RUN set -eu; \
    if ! grep -qsx "$(uname -sm)" /wheels/platform; then \
        echo "make wheels has not run on $(uname -sm): the build downloads what it needs"; \
        rm -rf /wheels/*; \
    fi; \
    python3 -m venv --without-pip /opt/boreal; \
    python3 -c 'import tomllib; project = tomllib.load(open("pyproject.toml", "rb"))["project"]; \
extra = project["optional-dependencies"]; \
print(*project["dependencies"], *extra["container"], *extra["console"], *extra["warehouse"], \
*extra["aws-cli"], sep="\n")' > /needed.txt; \
    if ls /wheels/*.whl >/dev/null 2>&1; then \
        printf '[global]\nno-index = true\nfind-links = /wheels\n' > /etc/pip.conf; \
    fi; \
    python3 -m pip --python /opt/boreal install --quiet --no-compile \
        --requirement /needed.txt --constraint constraints.txt; \
    python3 prune.py packages /opt/boreal/lib/python3.14/site-packages; \
    python3 -m compileall -q -j 0 /opt/boreal/lib

# --- those, with Boreal's C libraries, its metadata and the `boreal` command -----------------------
FROM dependencies AS libraries
COPY CMakeLists.txt ./
COPY build_support/ build_support/
COPY --from=source /c ./
# A directory in /wheels with C libraries that are compiled already. Only the tests set it.
ARG BOREAL_BUILT_LIBRARIES=""
ARG BOREAL_CONDA_CHANNEL
ARG BOREAL_DEBIAN_MIRROR
# The metadata needs a README. With the real one, each edit of it would compile the C again.
# The locale's sources go, because the system below has the locale.
RUN touch README.md && BOREAL_BUILD_INPUTS=/wheels/build-inputs \
    python3 -m pip --python /opt/boreal install --quiet --no-deps . \
    && rm -rf /root/.cache /opt/boreal/lib/python3.14/site-packages/boreal_libraries/i18n

# --- PostgreSQL and MySQL --------------------------------------------------------------------------
FROM dependencies AS engines
COPY boreal/ boreal/
ARG BOREAL_CONDA_CHANNEL
# They are downloaded to their final place, because conda writes that path into their files.
# New clusters run PostgreSQL 17, and those of earlier releases need 16.
RUN set -eu; \
    for engine in postgresql postgresql-17 mysql; do \
        if [ -d /wheels/$engine ]; then cp -a /wheels/$engine /opt/boreal/; fi; \
    done; \
    /opt/boreal/bin/python3 -m boreal.engines.postgres.installation /opt/boreal/postgresql 16; \
    /opt/boreal/bin/python3 -m boreal.engines.postgres.installation /opt/boreal/postgresql-17 17; \
    /opt/boreal/bin/python3 -m boreal.engines.mysql.installation /opt/boreal/mysql; \
    mkdir /engines; \
    mv /opt/boreal/postgresql /opt/boreal/postgresql-17 /opt/boreal/mysql /engines; \
    python3 prune.py engines /engines; \
    hardlink --quiet --ignore-time /engines

# --- further engine versions, for `boreal upgrade`: see docs/upgrades.md ---------------------------
FROM dependencies AS builds
COPY boreal/ boreal/
COPY deploy/builds/ /opt/boreal/builds/
ARG BOREAL_CONDA_CHANNEL
ARG ENGINE_VERSIONS=""
RUN set -eu; \
    [ -e /wheels/platform ] || rm -rf /opt/boreal/builds/*; \
    /opt/boreal/bin/python3 -m boreal.local.install_builds --download-only /opt/boreal/builds \
        $ENGINE_VERSIONS

# --- the system, with Aurora's locale --------------------------------------------------------------
FROM python:3.14-slim-bookworm AS system
RUN set -eu; \
    if ! dpkg --status locales >/dev/null 2>&1; then \
        apt-get update; \
        DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends locales; \
    fi; \
    localedef --no-archive -i en_US -f UTF-8 en_US.UTF-8; \
    rm -rf /var/lib/apt/lists/*

# --- what runs -------------------------------------------------------------------------------------
FROM system
# A new volume takes the owner of the directory that it is mounted on. Docker's Python comes without
# bytecode, and user 10001 cannot store any: each process would compile the standard library.
RUN groupadd --gid 10001 boreal \
    && useradd --uid 10001 --gid 10001 --home-dir /var/lib/boreal --no-create-home boreal \
    && install --directory --owner=10001 --group=10001 \
        /var/lib/boreal /var/lib/boreal/data /var/lib/boreal/handover /etc/boreal \
    && mkdir /docker-entrypoint-initdb.d \
    && python3 -m compileall -q -x 'site-packages|idlelib|lib2to3|tkinter|turtle|/test/' \
        "$(python3 -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')"
COPY --from=libraries /opt/boreal /opt/boreal
COPY --from=engines /engines /opt/boreal
COPY --from=builds /opt/boreal/builds /opt/boreal/builds
COPY --from=source /python /opt/boreal/lib/python3.14/site-packages
ARG ENGINE_VERSIONS=""
# The engine directory is filled here, because it is read-only at run time.
RUN set -eu; \
    python3 -m compileall -q -j 0 /opt/boreal/lib; \
    /opt/boreal/bin/python3 -c 'from pathlib import Path; \
from boreal.engines.postgres.binaries import find_binaries; \
from boreal.engines.majors import DEFAULT, MAJORS; \
from compute_node.engines.postgres import extension, shim; \
engine = Path("/opt/boreal/engine"); find_binaries(engine); find_binaries(engine, DEFAULT.bundled); \
[(shim.install(engine, each), extension.install(engine, each)) for each in MAJORS.values()]; \
from compute_node.engines.mysql import plugin, shim; \
shim.install(engine); plugin.install(engine)'; \
    /opt/boreal/bin/python3 -m boreal.local.install_builds /opt/boreal/engine $ENGINE_VERSIONS
ENV PATH=/opt/boreal/bin:$PATH \
    PYTHONUNBUFFERED=1 \
    XDG_CACHE_HOME=/var/lib/boreal/data/engine/cache \
    BOREAL_IN_IMAGE=1 \
    BOREAL_HOST=0.0.0.0 \
    BOREAL_DATA_DIR=/var/lib/boreal/data \
    BOREAL_ENGINE_DIR=/opt/boreal/engine \
    BOREAL_INIT=/docker-entrypoint-initdb.d \
    BOREAL_PASSWORD_FILE=/etc/boreal/master-password
USER 10001:10001
WORKDIR /var/lib/boreal
# dumb-init reaps the backends that a killed PostgreSQL leaves. --single-child: a signal is for the
# service, which ends its own children in order.
ENTRYPOINT ["dumb-init", "--single-child", "--", "python3", "-P", "-m"]
# HTTP from bash, because Python takes half a second of CPU to start.
HEALTHCHECK --interval=3s --timeout=10s --start-period=300s --retries=10 CMD ["bash", "-c", \
    "exec 3<>/dev/tcp/127.0.0.1/${BOREAL_HEALTH_PORT:-9101}; printf 'GET /ready HTTP/1.0\\r\\n\\r\\n' >&3; grep -q ' 200 OK' <&3"]
CMD ["boreal_cli.main", "serve"]
