# The endpoints: one port leads to the writer and one to a reader. They relay what clients and
# servers say, so a connection lives as long as its endpoints' pod.
apiVersion: v1
kind: Service
metadata:
  name: boreal-writer
  labels:
    app.kubernetes.io/component: endpoints
spec:
  selector:
    app.kubernetes.io/name: boreal
    app.kubernetes.io/component: endpoints
  ports:
    - name: postgres
      port: 5432
      targetPort: writer
---
apiVersion: v1
kind: Service
metadata:
  name: boreal-reader
  labels:
    app.kubernetes.io/component: endpoints
spec:
  selector:
    app.kubernetes.io/name: boreal
    app.kubernetes.io/component: endpoints
  ports:
    - name: postgres
      port: 5432
      targetPort: reader
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: endpoints
  labels:
    app.kubernetes.io/component: endpoints
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: boreal
      app.kubernetes.io/component: endpoints
  strategy:
    rollingUpdate:
      maxUnavailable: 0
      maxSurge: 1
  template:
    metadata:
      labels:
        app.kubernetes.io/component: endpoints
    spec:
      terminationGracePeriodSeconds: 30
      # Only pods of the same cluster, component and revision count. Another cluster's copy gets its
      # own labelSelector, and keeps matchLabelKeys.
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: boreal
            matchExpressions:
              - {key: boreal.dev/cluster, operator: DoesNotExist}
          matchLabelKeys: [app.kubernetes.io/component, pod-template-hash]
      containers:
        - name: endpoints
          image: boreal:dev
          args:
            - control_plane.endpoints
            - --control=control:7000
            - --host=0.0.0.0
            - --writer-port=5432
            - --reader-port=5433
            - --metrics-port=9101
          env: []
          ports:
            - name: writer
              containerPort: 5432
            - name: reader
              containerPort: 5433
            - name: metrics
              containerPort: 9101
          # Ready once the control plane has told it the writer. Without a writer it stays ready:
          # connections wait here, and are not refused.
          readinessProbe:
            httpGet: {path: /ready, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 10
          livenessProbe:
            httpGet: {path: /alive, port: metrics}
            periodSeconds: 60
            timeoutSeconds: 15
            failureThreshold: 5
          lifecycle:
            preStop:
              # Until no new connection is sent here any more.
              sleep:
                seconds: 5
          resources:
            requests:
              cpu: 200m
              memory: 128Mi
            limits:
              memory: 512Mi
          volumeMounts: []
      volumes:
        - name: tls
          secret:
            secretName: boreal-tls-endpoints
            defaultMode: 0440
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: endpoints
  labels:
    app.kubernetes.io/component: endpoints
spec:
  maxUnavailable: 1
  # A pod that is not ready gets no connections.
  unhealthyPodEvictionPolicy: AlwaysAllow
  # The endpoints of all clusters, which differ in app.kubernetes.io/name.
  selector:
    matchLabels:
      app.kubernetes.io/component: endpoints
