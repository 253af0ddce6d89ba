# Adds the warehouse, which zero-ETL integrations need (docs/zero-etl.md). An overlay that uses this
# component adds the Secret boreal-tls-warehouse, with ca.crt, tls.crt and tls.key.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - warehouse.yaml
  - network.yaml
patches:
  - target: {kind: Deployment, name: aws}
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: {name: BOREAL_WAREHOUSE, value: "warehouse:7600"}
