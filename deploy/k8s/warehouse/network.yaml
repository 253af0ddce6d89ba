# The flows that the warehouse adds to those of base/network.yaml.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: warehouse
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/component: warehouse
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: aws
      ports:
        - {port: 7600, protocol: TCP}
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: control
      ports:
        - {port: 7000, protocol: TCP}
    # A writer's agent grants the account with which it logs in at the writer endpoint.
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: compute
      ports:
        - {port: 7101, protocol: TCP}
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: endpoints
      ports:
        - {port: 5432, protocol: TCP}
    # The object store of Iceberg targets, as for the replicator.
    - ports:
        - {port: 443, protocol: TCP}
    - to:
        - namespaceSelector:
            matchLabels:
              boreal.dev/replicator-peers: "true"
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: warehouse-aws
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/component: aws
  policyTypes: [Egress]
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: warehouse
      ports:
        - {port: 7600, protocol: TCP}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: warehouse-control
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/component: control
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: warehouse
      ports:
        - {port: 7000, protocol: TCP}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: warehouse-compute
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/component: compute
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: warehouse
      ports:
        - {port: 7101, protocol: TCP}
