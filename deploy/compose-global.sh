#!/usr/bin/env bash
# Two linked regions in containers, for `make compose-global-up` and `make compose-global-down`.
#
# Each region is deploy/docker-compose.yml under its own project name, container prefix, secrets and
# ports. The second region's ports are the first one's plus 100, or BOREAL_SECOND_*_PORT.
set -euo pipefail
if [[ $# -ne 1 || ! $1 =~ ^(up|down)$ || -z ${SECRETS-} ]]; then
  echo "usage: make compose-global-up, or make compose-global-down" >&2
  exit 2
fi
first=us-east-2 second=us-west-2 global=main-global
project=${COMPOSE_PROJECT_NAME:-boreal} prefix=${BOREAL_PREFIX-}
secrets=$(realpath --canonicalize-missing "$SECRETS")
export BOREAL_WAN=${project}_wan
declare -A ports=([CONTROL]=7000 [WRITER]=54320 [READER]=54321 [AWS]=7300 [PROMETHEUS]=9090 [GRAFANA]=3000)

# port REGION KIND
port() {
  local own=BOREAL_$2_PORT other=BOREAL_SECOND_$2_PORT
  local number=${!own:-${ports[$2]}}
  if [ "$1" = "$first" ]; then echo "$number"; else echo "${!other:-$((number + 100))}"; fi
}

# make_in REGION TARGET...: a target of the Makefile, for that region.
make_in() {
  local region=$1 kind variables=()
  shift
  for kind in "${!ports[@]}"; do variables+=("BOREAL_${kind}_PORT=$(port "$region" "$kind")"); done
  env "${variables[@]}" BOREAL_REGION="$region" COMPOSE_PROJECT_NAME="$project-$region" \
    BOREAL_PREFIX="$prefix$region-" BOREAL_SECRETS="$secrets/$region" \
    "$MAKE" --no-print-directory --old-file=image SECRETS="$secrets/$region" \
    COMPOSE_FILES="--file deploy/docker-compose.wan.yml" "$@"
}

# boreal_in REGION ARGUMENT...
boreal_in() {
  "$BIN/boreal" --tls-dir "$secrets/$1/tls/boreal" --control "127.0.0.1:$(port "$1" CONTROL)" "${@:2}"
}

# The engine of the first region's first cluster.
engine() {
  boreal_in "$first" clusters --json | "$BIN/python" -c \
    'import json, sys; print(*(c["engine"] for c in json.load(sys.stdin) if c["name"] == "main"))'
}

link() {
  local region
  for region in "$first" "$second"; do
    boreal_in "$region" global invite >"$secrets/$region/invitation.json"
  done
  boreal_in "$first" global link "$secrets/$second/invitation.json" --round-trip "$DELAY" >/dev/null
  boreal_in "$second" global link "$secrets/$first/invitation.json" --round-trip "$DELAY" >/dev/null
  boreal_in "$first" global certificates >"$secrets/regions.crt"
}

up() {
  local region engine
  docker network inspect "$BOREAL_WAN" >/dev/null 2>&1 ||
    docker network create --internal "$BOREAL_WAN" >/dev/null
  test -d "$secrets" || mkdir -m 0700 "$secrets"
  # Not compose-up: after a switchover the first region has no writer, and waits for the second.
  make_in "$first" compose-start
  engine=$(engine)
  # A secondary's database has the primary's master password.
  test -d "$secrets/$second" || mkdir -m 0700 "$secrets/$second"
  test -e "$secrets/$second/master-password" || cp "$secrets/$first/master-password" "$secrets/$second/"
  BOREAL_SECONDARY_OF=$global make_in "$second" compose-start ENGINE="$engine"
  if ! boreal_in "$first" global status --json | grep -q "\"name\": \"$global\""; then
    boreal_in "$first" wait >/dev/null
    boreal_in "$first" global create "$global" >/dev/null
  fi
  link
  for region in "$first" "$second"; do
    boreal_in "$region" wait --readers 2
    printf 'export BOREAL_CONTROL=%q BOREAL_TLS_DIR=%q\n. %q\n' "127.0.0.1:$(port "$region" CONTROL)" \
      "$secrets/$region/tls/boreal" "$secrets/$region/aws.env" >"$secrets/$region/env"
  done
  boreal_in "$first" global status
  for region in "$first" "$second"; do
    echo
    echo "$region: . $SECRETS/$region/env"
    "$BIN/python" -c 'import sys; from boreal.names import connection_string as dsn
print("  global endpoint:", dsn(sys.argv[1], "127.0.16.127", *sys.argv[2:]))' \
      "$engine" "$(port "$region" WRITER)" "$(cat "$secrets/$first/master-password")"
  done
}

down() {
  # Compose refuses a file whose external network does not exist.
  docker network inspect "$BOREAL_WAN" >/dev/null 2>&1 || docker network create "$BOREAL_WAN" >/dev/null
  make_in "$second" compose-down
  make_in "$first" compose-down
  docker network rm "$BOREAL_WAN" >/dev/null || echo "The network $BOREAL_WAN stays." >&2
}

"$1"
