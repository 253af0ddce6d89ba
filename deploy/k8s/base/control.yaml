# The control plane: one process with its state on a volume. While it is down, reads and writes
# continue but there is no failover. It creates the pods of all clusters but the first.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: control
  labels:
    app.kubernetes.io/component: control
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: control
  labels:
    app.kubernetes.io/component: control
rules:
  - apiGroups: [apps]
    resources: [statefulsets, deployments]
    verbs: [list, create, patch, delete]
  - apiGroups: [""]
    resources: [services]
    verbs: [list, create, patch, delete]
  # To restart an instance, and to annotate its pod with the number of restarts.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, patch, delete]
  # For `boreal logs`.
  - apiGroups: [""]
    resources: [pods/log]
    verbs: [get]
  # The requests of a serverless instance follow its capacity.
  - apiGroups: [""]
    resources: [pods/resize]
    verbs: [patch]
  # To take the endpoint pods of a node without power out of their Services.
  - apiGroups: [""]
    resources: [pods/status]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: control
  labels:
    app.kubernetes.io/component: control
subjects:
  - kind: ServiceAccount
    name: control
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: control
---
apiVersion: v1
kind: Service
metadata:
  name: control
  labels:
    app.kubernetes.io/component: control
spec:
  # Not headless: all processes keep a connection to it, and this address stays when the pod moves.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: boreal
    app.kubernetes.io/component: control
  ports:
    - name: control
      port: 7000
      targetPort: control
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: control
  labels:
    app.kubernetes.io/component: control
spec:
  # One, and never a second one while the first may live: that is what a StatefulSet promises, and
  # why one SQLite file is enough. `kubectl delete --force` breaks the promise: only for a node that
  # is certainly off.
  replicas: 1
  serviceName: control
  selector:
    matchLabels:
      app.kubernetes.io/name: boreal
      app.kubernetes.io/component: control
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  template:
    metadata:
      labels:
        app.kubernetes.io/component: control
    spec:
      serviceAccountName: control
      terminationGracePeriodSeconds: 15
      containers:
        - name: control
          image: boreal:dev
          args:
            - control_plane
            - --data-dir=/var/lib/boreal/data
            - --host=0.0.0.0
            - --port=7000
            - --metrics-port=9101
            - --runtime=kubernetes
          # BOREAL_CAPACITY=MIN:MAX makes `main` serverless. It counts whenever it changes.
          env: []
          ports:
            - name: control
              containerPort: 7000
            - name: metrics
              containerPort: 9101
          startupProbe:
            httpGet: {path: /alive, port: metrics}
            periodSeconds: 1
            timeoutSeconds: 10
            failureThreshold: 300
          readinessProbe:
            httpGet: {path: /ready, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 10
          # Five minutes, so that a busy node does not get it killed.
          livenessProbe:
            httpGet: {path: /alive, port: metrics}
            periodSeconds: 60
            timeoutSeconds: 15
            failureThreshold: 5
          # No CPU limit: a throttled process looks dead to the others.
          resources:
            requests:
              cpu: 100m
              memory: 128Mi
            limits:
              memory: 512Mi
          volumeMounts:
            - name: data
              mountPath: /var/lib/boreal/data
      volumes:
        - name: tls
          secret:
            secretName: boreal-tls-control
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 1Gi
