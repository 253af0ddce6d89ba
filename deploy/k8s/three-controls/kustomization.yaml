# Three control planes instead of one: none of the three zones stops failover when it is lost. An
# overlay takes this as a component (overlays/kind does), and has one Secret more: boreal-tls-etcd,
# with ca.crt, tls.crt and tls.key of the same authority.
#
# In a namespace where one control plane ran by itself, `kubectl delete service control` before this
# is applied: a Service cannot become headless. What that control plane knew is taken over.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - budget.yaml
  - etcd.yaml
  - network.yaml
patches:
  - path: control.yaml
  - path: every-control.yaml
    target:
      kind: StatefulSet
      name: control
