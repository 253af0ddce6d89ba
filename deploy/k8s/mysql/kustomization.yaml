# Makes the first cluster a MySQL one, at port 3306. Use it from the first installation on: a cluster's
# engine cannot be changed. Further clusters can have either engine, with or without this component.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: StatefulSet
      name: control|db
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: {name: BOREAL_ENGINE, value: mysql}
  - target:
      kind: Service
      name: boreal-writer|boreal-reader|boreal-global
    patch: |-
      - {op: replace, path: /spec/ports/0/name, value: mysql}
      - {op: replace, path: /spec/ports/0/port, value: 3306}
  # The last value of an option counts.
  - target:
      kind: Deployment
      name: aws
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --writer=boreal-writer.$(BOREAL_NAMESPACE).svc:3306
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --endpoint=boreal-writer:3306
