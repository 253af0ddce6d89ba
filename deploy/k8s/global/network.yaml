# The flows that Global Database adds to those of base/network.yaml.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: global-replicator
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/component: replicator
  policyTypes: [Ingress, Egress]
  ingress:
    # Other regions, from anywhere: only the certificates of linked ones are accepted.
    - ports:
        - {port: 7500, protocol: TCP}
    # A secondary's readers follow it, and its global endpoint tunnels through it.
    - from:
        - podSelector:
            matchExpressions:
              - key: app.kubernetes.io/component
                operator: In
                values: [compute, endpoints]
      ports:
        - {port: 7400, protocol: TCP}
  egress:
    # Other regions. An overlay adds their ports if those differ.
    - ports:
        - {port: 7500, protocol: TCP}
    # A primary's WAL.
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: compute
      ports:
        - {port: 7101, protocol: TCP}
    # The other regions' tunnels end at a primary's writer endpoint.
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: endpoints
      ports:
        - {port: 5432, protocol: TCP}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: global-compute
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/component: compute
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: replicator
      ports:
        - {port: 7101, protocol: TCP}
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: replicator
      ports:
        - {port: 7400, protocol: TCP}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: global-aws
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/component: aws
  policyTypes: [Egress]
  egress:
    # For `boreal psql --global` in its pod.
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: endpoints
      ports:
        - {port: 5434, protocol: TCP}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: global-endpoints
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/component: endpoints
  policyTypes: [Ingress, Egress]
  ingress:
    - ports:
        - {port: 5434, protocol: TCP}
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: replicator
      ports:
        - {port: 7400, protocol: TCP}
