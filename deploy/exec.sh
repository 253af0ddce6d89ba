#!/bin/sh
# Runs a program of the image against the Compose stack, for a machine without an installation:
#
#   deploy/exec.sh boreal status        also aws, psql, mysql, pg_dump and the other clients
#
# It runs in the container `aws`, which has a certificate, the access keys and the master password.
# BOREAL_STACK names the Compose project, if it is not that of `make compose-up`.
set -eu
if [ $# -eq 0 ]; then
  echo "usage: $0 PROGRAM [ARGUMENT ...]" >&2
  exit 2
fi
project=${BOREAL_STACK:-$("$(dirname "$0")/compose-project.sh")}
label=--filter=label=com.docker.compose
container=$(docker ps --quiet "$label.project=$project" "$label.service=aws" "$label.oneoff=False")
if [ -z "$container" ]; then
  echo "error: the container aws of the project $project does not run; run \`make compose-up\`" >&2
  exit 1
fi
if [ -t 0 ] && [ -t 1 ]; then terminal=true; else terminal=false; fi

# Python that prints shell assignments: the services read the two files in the same way.
read_secrets='
import os, pathlib, shlex, sys
from boreal.errors import BadUsage
from boreal.security import access_keys
from boreal.system import user_text
try:
    password = user_text.read_password(pathlib.Path(os.environ["BOREAL_PASSWORD_FILE"]))
    keys = access_keys.read(pathlib.Path(os.environ["BOREAL_ACCESS_KEYS"]))
except (BadUsage, OSError) as error:
    sys.exit(f"error: {error}")
key, secret = next(iter(keys.items()), ("", ""))
print(f"key={shlex.quote(key)} secret={shlex.quote(secret)} password={shlex.quote(password)}")'

# shellcheck disable=SC2016 # the container's shell expands them
exec docker exec --interactive --tty=$terminal "$container" sh -ec '
  secrets=$(python3 -c "$1")
  eval "$secrets"
  shift
  region=${BOREAL_REGION:-us-west-2}
  host=${BOREAL_ENDPOINT%:*} port=${BOREAL_ENDPOINT#*:}
  direct=localhost${no_proxy:+,$no_proxy} # Docker passes its proxies into every container
  export AWS_ACCESS_KEY_ID="$key" AWS_SECRET_ACCESS_KEY="$secret" \
    AWS_ENDPOINT_URL="https://localhost:$BOREAL_PORT" AWS_CA_BUNDLE="$BOREAL_TLS_DIR/ca.crt" \
    AWS_REGION="$region" AWS_DEFAULT_REGION="$region" \
    PGHOST="$host" PGPORT="$port" PGUSER=boreal PGDATABASE=postgres PGPASSWORD="$password" \
    MYSQL_HOST="$host" MYSQL_TCP_PORT="$port" MYSQL_PWD="$password" \
    no_proxy="$direct" NO_PROXY="$direct" \
    PATH="$PATH:/opt/boreal/postgresql-17/bin:/opt/boreal/mysql/bin"
  if [ "$1" = aws ]; then # in us-east-1, `aws rds` would ignore AWS_ENDPOINT_URL
    shift
    set -- aws --endpoint-url "$AWS_ENDPOINT_URL" "$@"
  fi
  exec "$@"' sh "$read_secrets" "$@"
