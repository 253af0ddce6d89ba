#!/usr/bin/env bash
# Create the contents of an overlay's Secrets: certificates of one authority, the master user's
# password, a master key and AWS access keys. Existing files stay; expiring certificates are renewed.
#
#   deploy/k8s/secrets.sh DIRECTORY [NAME ...]     further names by which clients know the endpoints
#
# Set BOREAL_REGION if the region is not us-west-2.
set -euo pipefail
if [ $# -lt 1 ]; then
  echo "usage: $0 DIRECTORY [NAME ...]" >&2
  exit 2
fi
root=$(cd "$(dirname "$0")/../.." && pwd)
boreal=${BOREAL:-$root/.venv/bin/boreal}
if [ ! -x "$boreal" ]; then
  echo "error: there is no $boreal; run \`make setup\` in $root first" >&2
  exit 1
fi
directory=$1
shift
names=()
for service in boreal-writer boreal-reader boreal-global; do
  names+=("$service" "$service.boreal" "$service.boreal.svc" "$service.boreal.svc.cluster.local")
done
# Those of further clusters, each with Services of its own.
names+=("*.boreal.svc" "*.boreal.svc.cluster.local" "$@")
# Those of boreal/model/host_names.py.
names+=("*."{cluster-,cluster-ro-,cluster-custom-,}"boreal.${BOREAL_REGION:-us-west-2}.rds.amazonaws.com")

umask 077
mkdir -p "$directory"
"$boreal" certificates "$directory" \
  --name control --name storage --name compute --name endpoints --name etcd --name aws \
  --name replicator --name warehouse "${names[@]/#/--server-name=}"
password=$directory/master-password
if [ ! -s "$password" ]; then
  head -c 18 /dev/urandom | base64 | tr '+/' '-_' >"$password.new"
  mv "$password.new" "$password"
fi
key=$directory/master-key
if [ ! -s "$key" ]; then
  head -c 32 /dev/urandom | base64 >"$key.new"
  mv "$key.new" "$key"
fi
# Through `kubectl port-forward`, as docs/kubernetes.md has it.
"$boreal" aws-keys "$directory" --url https://localhost:7300 --authority "$directory/ca.crt"
