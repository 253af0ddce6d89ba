# `main` and new clusters only log what Aurora refuses. The control plane applies that at each start.
# A BorealCluster has `likeAurora`.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: StatefulSet|Deployment
      name: control
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: {name: BOREAL_LIKE_AURORA, value: "0"}
