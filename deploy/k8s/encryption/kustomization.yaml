# Lets the storage nodes encrypt the clusters that are created with `--storage-encrypted`, the
# replicator their backups, and the AWS API their logs. An overlay that uses this component adds the
# Secret boreal-master-key with the key `master-key`.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: StatefulSet
      name: sn|replicator
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --encrypt-on-request
  - target:
      kind: StatefulSet|Deployment
      name: sn|replicator|aws
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --master-key=/etc/boreal/master-key
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value: {name: master-key, mountPath: /etc/boreal/master-key, subPath: master-key, readOnly: true}
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: master-key, secret: {secretName: boreal-master-key, defaultMode: 0440}}
