#!/usr/bin/env bash
# make-secrets.sh BOREAL DIRECTORY CONTAINER...: makes the secrets that are missing, for `make secrets`.
#
# The files are world-readable inside a closed directory, because containers have their own account.
set -euo pipefail
boreal=$1 secrets=$2
shift 2

# random_file NAME BYTES
random_file() {
  test -e "$secrets/$1" || od -An -v -tx1 -w"$2" -N"$2" /dev/urandom | tr -d ' ' >"$secrets/$1"
  chmod 0444 "$secrets/$1"
}

test -d "$secrets" || mkdir -m 0700 "$secrets"
random_file master-password 16
random_file master.key 32
# The server names are the endpoints' addresses (boreal/model/loopback.py) and names (boreal/model/host_names.py).
domain=boreal.${BOREAL_REGION:-us-west-2}.rds.amazonaws.com
"$boreal" certificates "$secrets/tls" "${@/#/--name=}" --name=boreal \
  --server-name=127.0.16.{{1..16},{127..133}} --server-name=127.0.17.{1..4} --server-name=aws \
  "--server-name=*."{cluster-,cluster-ro-,cluster-custom-,}"$domain"
"$boreal" aws-keys "$secrets" --url="https://localhost:${BOREAL_AWS_PORT:-7300}" \
  --authority="$secrets/tls/ca.crt" ${BOREAL_REGION:+"--region=$BOREAL_REGION"}
chmod 0444 "$secrets/access-keys.json"
chmod -R a+rX "$secrets"/tls/*/
