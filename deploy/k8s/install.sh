#!/usr/bin/env bash
# Install or upgrade Boreal, and wait until the overlay's pods are ready. The nodes must have the image
# or be able to pull it, and secrets.sh must have made the contents of the overlay's Secrets.
#
#   deploy/k8s/install.sh CONTEXT OVERLAY
set -euo pipefail
if [ $# -ne 2 ] || [ -z "$1" ]; then
  echo "usage: $0 CONTEXT OVERLAY" >&2
  exit 2
fi
kubectl=(kubectl --context "$1" --namespace boreal)
manifests=$(kubectl kustomize "$2")

# From one control plane to three: the Service has an address, and cannot become headless.
address=$("${kubectl[@]}" get service control --ignore-not-found --output jsonpath='{.spec.clusterIP}')
if [ "${address:-None}" != None ] && grep -q -- --state=etcd <<<"$manifests"; then
  "${kubectl[@]}" delete service control
fi
applied=$("${kubectl[@]}" apply --filename - --output name <<<"$manifests")
for workload in $(grep -E '^(statefulset|deployment)\.' <<<"$applied" | sort --reverse); do
  if ! "${kubectl[@]}" rollout status "$workload" --timeout 600s; then
    echo "error: $workload is not ready; see: ${kubectl[*]} get pods,events" >&2
    exit 1
  fi
done
