# Copies the BorealCluster resources of this namespace to the catalog. Clusters serve without it.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: operator
  labels:
    app.kubernetes.io/component: operator
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: operator
  labels:
    app.kubernetes.io/component: operator
rules:
  # It creates and deletes the resources that mirror other front ends' clusters.
  - apiGroups: [boreal.dev]
    resources: [borealclusters]
    verbs: [list, create, patch, delete]
  - apiGroups: [boreal.dev]
    resources: [borealclusters/status]
    verbs: [patch]
  # To see that its own namespace is being deleted. A Role gives access to no other.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get]
  # To replace the pods of a lost node.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, delete]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get, delete]
---
# To tell a lost node from one that is only tainted or full. Without it, no pod is replaced.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: boreal-operator
  labels:
    app.kubernetes.io/component: operator
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list]
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: boreal-operator  # an overlay for a second namespace must rename it
  labels:
    app.kubernetes.io/component: operator
subjects:
  - kind: ServiceAccount
    name: operator
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: boreal-operator
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: operator
  labels:
    app.kubernetes.io/component: operator
subjects:
  - kind: ServiceAccount
    name: operator
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: operator
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: operator
  labels:
    app.kubernetes.io/component: operator
spec:
  replicas: 1
  # Never two: there is no leader election.
  strategy:
    type: Recreate
  selector:
    matchLabels:
      app.kubernetes.io/name: boreal
      app.kubernetes.io/component: operator
  template:
    metadata:
      labels:
        app.kubernetes.io/component: operator
    spec:
      serviceAccountName: operator
      terminationGracePeriodSeconds: 10
      containers:
        - name: operator
          image: boreal:dev
          args:
            - kubernetes_operator
            - --control=control:7000
            - --namespace=$(BOREAL_NAMESPACE)
            - --host=0.0.0.0
            - --metrics-port=9101
          env:
            - name: BOREAL_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # The pods of a node that is away for this long are recreated elsewhere, empty.
            - name: BOREAL_REPLACE_AFTER
              value: 1h
          ports:
            - name: metrics
              containerPort: 9101
          readinessProbe:
            httpGet: {path: /ready, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 10
          livenessProbe:
            httpGet: {path: /alive, port: metrics}
            periodSeconds: 60
            timeoutSeconds: 15
            failureThreshold: 5
          resources:
            requests:
              cpu: 50m
              memory: 128Mi
            limits:
              memory: 512Mi
          volumeMounts: []
      volumes:
        - name: tls
          secret:
            secretName: boreal-tls-control
            defaultMode: 0440
