# Boreal on Kubernetes 1.35 or later: storage nodes learn their zone from a pod label that is new in
# that version. An overlay (overlays/kind is one) adds these Secrets, and whatever else is its own:
#
#   boreal-tls-control, boreal-tls-storage, boreal-tls-replicator, boreal-tls-compute,
#   boreal-tls-endpoints, boreal-tls-aws
#       ca.crt, tls.crt and tls.key, all of one authority (../secrets.sh makes them); the last three
#       also server.crt and server.key, which clients are shown
#   boreal-master-password
#       master-password: the master user's initial password
#   boreal-access-keys
#       access-keys.json: the keys that sign AWS API calls and IAM login tokens
#   boreal-archive (optional)
#       BOREAL_ARCHIVE, the URL of the backups, and the variables with its credentials
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: boreal
labels:
  - pairs:
      app.kubernetes.io/name: boreal
    includeTemplates: true
resources:
  - namespace.yaml
  - control.yaml
  - storage.yaml
  - compute.yaml
  - endpoints.yaml
  - aws.yaml
  - proxy.yaml
  - replicator.yaml
  - cluster-resource.yaml
  - operator.yaml
  - network.yaml
patches:
  # What every pod has in common, said once.
  - path: every-pod.yaml
    target:
      group: apps
  # MySQL has no keepalive settings. With the kernel's, the sessions of an endpoint pod that lost
  # power would hold their locks, and prevent auto-pause, for two hours.
  - target: {kind: StatefulSet, name: db}
    patch: |-
      - op: add
        path: /spec/template/spec/securityContext/sysctls
        value:
          - {name: net.ipv4.tcp_keepalive_time, value: "60"}
          - {name: net.ipv4.tcp_keepalive_intvl, value: "10"}
          - {name: net.ipv4.tcp_keepalive_probes, value: "6"}
  # Only these two call the API server.
  - target:
      group: apps
      name: control|operator
    patch: |-
      - op: replace
        path: /spec/template/spec/automountServiceAccountToken
        value: true
