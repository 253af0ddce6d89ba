#!/usr/bin/env bash
# Deploys app.js with the stock `cdk`, uses it, changes it and destroys it, on a fleet of its own.
set -euo pipefail
cd "$(dirname "$0")"
export AWS_EC2_METADATA_DISABLED=true CDK_DISABLE_CLI_TELEMETRY=true
work=$(mktemp -d /var/tmp/boreal-cdk-XXXX) && chmod 755 "$work"
export BOREAL_DATA_DIR=$work/fleet
trap 'kill ${emulator:-} 2>/dev/null || true; wait; boreal down; rm -rf "$work"' EXIT

cdk() { node_modules/.bin/cdk "$@"; }
rds() { aws --endpoint-url "$AWS_ENDPOINT_URL_RDS" --output text rds "$@"; }
invoke() {
  aws --endpoint-url "$AWS_ENDPOINT_URL" lambda invoke --function-name "$1" "$work/answer" >/dev/null
  echo "$1: $(cat "$work/answer")"
}

npm install --no-audit --no-fund
# By its real path: MiniStack gives up root, and could not follow a link in root's home.
python=$(python3 -c 'import os, sys; print(os.path.realpath(sys.executable))')
"$python" -m venv --without-pip "$work/venv" # MiniStack needs an older botocore than Boreal
python3 -m uv pip install --quiet --python "$work/venv" --requirements requirements.txt

boreal up --port "${SQL_PORT:-54420}" >/dev/null
variables=$(boreal aws-env --others "http://127.0.0.1:${EMULATOR_PORT:-4566}")
unset AWS_PROFILE AWS_SESSION_TOKEN && eval "$variables"
mkdir -m 1777 "$work/tmp"
TMPDIR=$work/tmp LOG_LEVEL=WARNING "$work/venv/bin/python" adapter/emulator.py &
emulator=$!
curl --silent --retry 120 --retry-delay 1 --retry-connrefused --output /dev/null "$AWS_ENDPOINT_URL"

cdk bootstrap
cdk deploy --require-approval never
invoke ungranted
boreal capacity 0:2 --cluster shop --pause-after 10 # AWS's shortest time is five minutes
timeout --foreground 120 sh -c 'until boreal clusters | grep --only-matching --max-count=1 paused; do sleep 1; done'
invoke granted

cdk deploy --require-approval never --context reader=yes
echo "instances: $(rds describe-db-clusters --db-cluster-identifier shop --query 'length(DBClusters[0].DBClusterMembers)')"
invoke granted

cdk destroy --force
echo "left: $(rds describe-db-clusters --query 'DBClusters[].DBClusterIdentifier')," \
  "and $(rds describe-db-cluster-snapshots --snapshot-type manual --query 'DBClusterSnapshots[].DBClusterSnapshotIdentifier')"
