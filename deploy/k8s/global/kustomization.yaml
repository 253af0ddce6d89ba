# Makes the installation a region of Global Database (docs/kubernetes.md). An overlay that uses this
# component adds the ConfigMap boreal-region:
#
#   BOREAL_REGION           its name, which is fixed at the first start
#   BOREAL_REGION_ADDRESS   HOST:PORT by which other regions reach the Service boreal-replication
#   BOREAL_SECONDARY_OF     optional, for a new installation: the global cluster that `main` joins
#
# List it before the component `mysql`.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - services.yaml
  - network.yaml
patches:
  - target: {group: apps, name: control|aws}
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/envFrom
        value: [{configMapRef: {name: boreal-region}}]
  - target: {kind: StatefulSet, name: replicator}
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/envFrom/-
        value: {configMapRef: {name: boreal-region}}
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --region-listen=0.0.0.0:7500
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --password-file=/etc/boreal/master-password
      - op: add
        path: /spec/template/spec/containers/0/ports/-
        value: {name: replication, containerPort: 7500}
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value:
          name: master-password
          mountPath: /etc/boreal/master-password
          subPath: master-password
          readOnly: true
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: master-password, secret: {secretName: boreal-master-password, defaultMode: 0440}}
  - target: {kind: Deployment, name: endpoints}
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --global-port=5434
      - op: add
        path: /spec/template/spec/containers/0/ports/-
        value: {name: global, containerPort: 5434}
