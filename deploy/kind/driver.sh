#!/usr/bin/env bash
# The node operations that kubectl lacks, for kind. tests/kubernetes/README.md has the interface.
set -euo pipefail
workers=("" boreal-worker boreal-worker2 boreal-worker3)
case "$*" in
  load\ ?*)
    kind load docker-image "$2" --name boreal
    ;;
  kill-node\ [123])
    # The link goes first: after a power loss, peers get no TCP reset.
    docker exec "${workers[$2]}" ip link set eth0 down
    docker kill "${workers[$2]}"
    ;;
  start-node\ [123])
    docker start "${workers[$2]}"
    ;;
  *)
    echo "usage: $0 load IMAGE | kill-node N | start-node N     (N is 1, 2 or 3)" >&2
    exit 2
    ;;
esac
