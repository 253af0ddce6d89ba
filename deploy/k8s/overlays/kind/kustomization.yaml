# Boreal on the cluster of deploy/kind/cluster.yaml; deploy/kind/up.sh makes both, and secrets/.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: boreal
resources:
  - ../../base
components:
  - ../../encryption
  - ../../three-controls
  - ../../warehouse
# The names get a hash of the contents: what mounts a Secret is restarted when that changes.
secretGenerator:
  - name: boreal-tls-control
    type: kubernetes.io/tls
    files:
      - secrets/control/ca.crt
      - secrets/control/tls.crt
      - secrets/control/tls.key
  - name: boreal-tls-etcd
    type: kubernetes.io/tls
    files:
      - secrets/etcd/ca.crt
      - secrets/etcd/tls.crt
      - secrets/etcd/tls.key
  - name: boreal-tls-storage
    type: kubernetes.io/tls
    files:
      - secrets/storage/ca.crt
      - secrets/storage/tls.crt
      - secrets/storage/tls.key
  - name: boreal-tls-replicator
    type: kubernetes.io/tls
    files:
      - secrets/replicator/ca.crt
      - secrets/replicator/tls.crt
      - secrets/replicator/tls.key
  - name: boreal-tls-warehouse
    type: kubernetes.io/tls
    files:
      - secrets/warehouse/ca.crt
      - secrets/warehouse/tls.crt
      - secrets/warehouse/tls.key
  - name: boreal-tls-compute
    type: kubernetes.io/tls
    files:
      - secrets/compute/ca.crt
      - secrets/compute/tls.crt
      - secrets/compute/tls.key
      - secrets/compute/server.crt
      - secrets/compute/server.key
  - name: boreal-tls-endpoints
    type: kubernetes.io/tls
    files:
      - secrets/endpoints/ca.crt
      - secrets/endpoints/tls.crt
      - secrets/endpoints/tls.key
      - secrets/endpoints/server.crt
      - secrets/endpoints/server.key
  - name: boreal-tls-aws
    type: kubernetes.io/tls
    files:
      - secrets/aws/ca.crt
      - secrets/aws/tls.crt
      - secrets/aws/tls.key
      - secrets/aws/server.crt
      - secrets/aws/server.key
  - name: boreal-master-password
    files:
      - secrets/master-password
  - name: boreal-master-key
    files:
      - secrets/master-key
  - name: boreal-access-keys
    files:
      - secrets/access-keys.json
patches:
  # At the ports that deploy/kind/cluster.yaml leads to from the host.
  - target: {kind: Service, name: boreal-writer}
    patch: |-
      - {op: add, path: /spec/type, value: NodePort}
      - {op: add, path: /spec/ports/0/nodePort, value: 30432}
  - target: {kind: Service, name: boreal-reader}
    patch: |-
      - {op: add, path: /spec/type, value: NodePort}
      - {op: add, path: /spec/ports/0/nodePort, value: 30433}
  # Each node has two storage pods that cannot start elsewhere: with a budget of one, no drain ends.
  - target: {kind: PodDisruptionBudget, name: storage}
    patch: |-
      - {op: replace, path: /spec/maxUnavailable, value: 2}
  - path: small.yaml
    target:
      group: apps
  - path: small-storage.yaml
    target:
      kind: StatefulSet
      name: sn
  - path: small-compute.yaml
    target:
      kind: StatefulSet
      name: db
