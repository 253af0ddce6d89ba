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
          env:
            - {name: BOREAL_INSTANCE_PORTS, value: 5441-5456}
            - {name: BOREAL_CUSTOM_PORTS, value: 5461-5465}
          ports:
            - name: writer
              containerPort: 5432
            - name: reader
              containerPort: 5433
            - name: metrics
              containerPort: 9101
            # The control plane creates a Service for each of these that is in use.
            - {name: instance-1, containerPort: 5441}
            - {name: instance-2, containerPort: 5442}
            - {name: instance-3, containerPort: 5443}
            - {name: instance-4, containerPort: 5444}
            - {name: instance-5, containerPort: 5445}
            - {name: instance-6, containerPort: 5446}
            - {name: instance-7, containerPort: 5447}
            - {name: instance-8, containerPort: 5448}
            - {name: instance-9, containerPort: 5449}
            - {name: instance-10, containerPort: 5450}
            - {name: instance-11, containerPort: 5451}
            - {name: instance-12, containerPort: 5452}
            - {name: instance-13, containerPort: 5453}
            - {name: instance-14, containerPort: 5454}
            - {name: instance-15, containerPort: 5455}
            - {name: instance-16, containerPort: 5456}
            - {name: custom-1, containerPort: 5461}
            - {name: custom-2, containerPort: 5462}
            - {name: custom-3, containerPort: 5463}
            - {name: custom-4, containerPort: 5464}
            - {name: custom-5, containerPort: 5465}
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
