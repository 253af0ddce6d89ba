# All traffic is denied except as follows. Each flow is allowed at both its ends.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: deny-all
spec:
  podSelector: {}
  policyTypes: [Ingress, Egress]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: names
spec:
  podSelector: {}
  policyTypes: [Egress]
  egress:
    # To anywhere: many clusters resolve names on the node itself, at an address that no selector matches.
    - ports:
        - {port: 53, protocol: UDP}
        - {port: 53, protocol: TCP}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: metrics
spec:
  podSelector: {}
  policyTypes: [Ingress]
  ingress:
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
      ports:
        - {port: 9101, protocol: TCP}
        - {port: 9102, protocol: TCP}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: control
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/component: control
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchExpressions:
              - key: app.kubernetes.io/component
                operator: In
                values: [storage, compute, endpoints, operator, aws, replicator]
      ports:
        - {port: 7000, protocol: TCP}
  egress:
    # The API server, which is not a pod.
    - ports:
        - {port: 443, protocol: TCP}
        - {port: 6443, protocol: TCP}
    # An instance validates settings before they are stored.
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: compute
      ports:
        - {port: 7101, protocol: TCP}
    # It probes the endpoints.
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: endpoints
      ports:
        - {port: 9101, protocol: TCP}
    # It forwards the calls about backups.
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
  name: replicator
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/component: replicator
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: control
      ports:
        - {port: 7400, protocol: TCP}
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: control
      ports:
        - {port: 7000, protocol: TCP}
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: storage
      ports:
        - {port: 7001, protocol: TCP}
        - {port: 7002, protocol: TCP}
        - {port: 7003, protocol: TCP}
        - {port: 7004, protocol: TCP}
    # The object store, which is not a pod.
    - ports:
        - {port: 443, protocol: TCP}
    # A store or the source of an import within Kubernetes, in a namespace that opts in.
    - to:
        - namespaceSelector:
            matchLabels:
              boreal.dev/replicator-peers: "true"
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: storage
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/component: storage
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchExpressions:
              - key: app.kubernetes.io/component
                operator: In
                values: [compute, replicator]
      ports:
        - {port: 7001, protocol: TCP}
        - {port: 7002, protocol: TCP}
        - {port: 7003, protocol: TCP}
        - {port: 7004, protocol: TCP}
    # Nodes that were away take the WAL from their peers, and those that lost their disk the pages.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: storage
      ports:
        - {port: 7001, protocol: TCP}
        - {port: 7003, protocol: TCP}
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: control
      ports:
        - {port: 7000, protocol: TCP}
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: storage
      ports:
        - {port: 7001, protocol: TCP}
        - {port: 7003, protocol: TCP}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: compute
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/component: compute
  policyTypes: [Ingress, Egress]
  ingress:
    # Readers follow the writer, the control plane asks for settings, the AWS API monitors, and the
    # endpoints pause idle instances.
    - from:
        - podSelector:
            matchExpressions:
              - key: app.kubernetes.io/component
                operator: In
                values: [compute, control, aws, endpoints]
      ports:
        - {port: 7101, protocol: TCP}
    # The SQL port of both engines. MySQL's readers get the writer's binlog there.
    - from:
        - podSelector:
            matchExpressions:
              - key: app.kubernetes.io/component
                operator: In
                values: [compute, endpoints]
      ports:
        - {port: 5432, protocol: TCP}
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: control
      ports:
        - {port: 7000, protocol: TCP}
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: storage
      ports:
        - {port: 7001, protocol: TCP}
        - {port: 7002, protocol: TCP}
        - {port: 7003, protocol: TCP}
        - {port: 7004, protocol: TCP}
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: compute
      ports:
        - {port: 7101, protocol: TCP}
        - {port: 5432, protocol: TCP}
    # Green replicates from blue's writer endpoint.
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
  name: endpoints
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/component: endpoints
  policyTypes: [Ingress, Egress]
  ingress:
    # Clients, from anywhere. An overlay may restrict them.
    - ports:
        - {port: 5432, protocol: TCP}
        - {port: 5433, protocol: TCP}
        - {port: 5441, endPort: 5465, protocol: TCP}  # instance and custom endpoints
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: control
      ports:
        - {port: 9101, protocol: TCP}
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: control
      ports:
        - {port: 7000, protocol: TCP}
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: compute
      ports:
        - {port: 5432, protocol: TCP}
        - {port: 7101, protocol: TCP}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: aws
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/component: aws
  policyTypes: [Ingress, Egress]
  ingress:
    # AWS's tools, from anywhere: their calls are signed and encrypted.
    - ports:
        - {port: 7300, protocol: TCP}
    # The clients of RDS proxies, from anywhere.
    - ports:
        - {port: 5471, endPort: 5474, protocol: TCP}
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: control
      ports:
        - {port: 7000, protocol: TCP}
    # For proxies and the Data API, to change the master user's password, and for `boreal` in its pod.
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: endpoints
      ports:
        - {port: 5432, protocol: TCP}
        - {port: 5433, protocol: TCP}
        - {port: 5441, endPort: 5465, protocol: TCP}  # instance and custom endpoints
    # Samples, metrics, logs and IAM logins.
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: compute
      ports:
        - {port: 7101, protocol: TCP}
    # SNS deliveries, and the emulator. Whoever may subscribe chooses the address, so namespaces must opt in.
    - to:
        - namespaceSelector:
            matchLabels:
              boreal.dev/sns-subscribers: "true"
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: operator
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/component: operator
  policyTypes: [Ingress, Egress]
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: control
      ports:
        - {port: 7000, protocol: TCP}
    # The API server, which is not a pod.
    - ports:
        - {port: 443, protocol: TCP}
        - {port: 6443, protocol: TCP}
