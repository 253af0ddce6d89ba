#!/bin/sh
# Install or upgrade Boreal, and wait until the overlay's pods are ready. The nodes must have the image
# or be able to pull it, and secrets.sh must have made the contents of the overlay's Secrets.
# The image must be of this checkout's release. If another one runs, all pods restart together.
#
#   deploy/k8s/install.sh CONTEXT OVERLAY
set -eu
if [ $# -ne 2 ] || [ -z "$1" ]; then
  echo "usage: $0 CONTEXT OVERLAY" >&2
  exit 2
fi
context=$1
manifests=$(kubectl kustomize "$2")
release=$(sed -n 's/^__version__ = "\(.*\)"/\1/p' "$(dirname "$0")/../../boreal/__init__.py")
component=app.kubernetes.io/component

in_namespace() {
  kubectl --context "$context" --namespace boreal "$@"
}

# stop COMPONENTS: scale their workloads to zero, and wait for their pods to end. The control
# plane's own workloads have that label only in their pod templates.
stop() {
  template='{{range .items}}{{.kind}}/{{.metadata.name}} {{index .spec.template.metadata.labels "'$component'"}}{{"\n"}}{{end}}'
  listed=$(in_namespace get statefulsets,deployments --output "go-template=$template")
  for workload in $(printf '%s\n' "$listed" | grep -E " ($(echo "$1" | tr , '|'))\$" | cut -d ' ' -f 1); do
    in_namespace scale "$workload" --replicas 0
  done
  # A pod on a dead node never ends. If the node returns, the new release refuses that pod.
  in_namespace wait pods --for delete --selector "$component in ($1)" --timeout 120s >/dev/null ||
    echo "warning: some pods of $1 have not ended; is their node down?" >&2
}

# Processes of different releases refuse each other, so a rolling update would never become ready.
installed=$(in_namespace get statefulset control --ignore-not-found --output name)
running=$(in_namespace exec statefulset/control --pod-running-timeout 10s -- boreal --version \
  2>/dev/null) || true
if [ -n "$installed" ] && [ "${running##* }" != "$release" ]; then
  printf '%s\n' "$manifests" | in_namespace apply --filename - --dry-run=client >/dev/null
  echo "no control plane of Boreal $release runs; restarting all pods"
  # In the order of `boreal down`: the writers and the replicator need the storage nodes to the end.
  stop control,operator
  stop endpoints,aws,warehouse
  stop compute
  stop replicator
  stop storage
  # The control plane makes these anew. Of its StatefulSets it restores the replicas.
  in_namespace delete deployments --selector boreal.dev/cluster
fi

# From one control plane to three: the Service has an address, and cannot become headless.
address=$(in_namespace get service control --ignore-not-found --output jsonpath='{.spec.clusterIP}')
case $manifests in
  *--state=etcd*) [ "${address:-None}" = None ] || in_namespace delete service control ;;
esac
applied=$(printf '%s\n' "$manifests" | in_namespace apply --filename - --output name)
for workload in $(printf '%s\n' "$applied" | grep -E '^(statefulset|deployment)\.' | sort -r); do
  if ! in_namespace rollout status "$workload" --timeout 600s; then
    echo "error: $workload is not ready; see: kubectl --context $context --namespace boreal get pods,events" >&2
    exit 1
  fi
done
