# Instances db-1 to db-3, each a database server with its agent: a writer, and readers that can take over.
# Their files are a cache, so they have no volume claim. Other clusters' pods are copies of these.
apiVersion: v1
kind: Service
metadata:
  name: compute
  labels:
    app.kubernetes.io/component: compute
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: boreal
    app.kubernetes.io/component: compute
  ports:
    - name: agent
      port: 7101
      targetPort: agent
    - name: postgres
      port: 5432
      targetPort: postgres
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: db
  labels:
    app.kubernetes.io/component: compute
spec:
  # A StatefulSet although there is no state: failover takes a new process of an instance as proof that
  # the former one has ended, and only a StatefulSet never runs two. So use `kubectl delete --force`
  # only if the node is certainly off. The catalog follows this number.
  replicas: 3
  ordinals:
    start: 1
  serviceName: compute
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: boreal
      app.kubernetes.io/component: compute
  template:
    metadata:
      labels:
        app.kubernetes.io/component: compute
    spec:
      # To end transactions and the server in order.
      terminationGracePeriodSeconds: 60
      # Only pods of the same cluster and component count. Another cluster's copy gets its own
      # labelSelector, and keeps matchLabelKeys.
      topologySpreadConstraints:
        # When a zone is lost its instance may come back in another one.
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: boreal
            matchExpressions:
              - {key: boreal.dev/cluster, operator: DoesNotExist}
          matchLabelKeys: [app.kubernetes.io/component]
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: boreal
            matchExpressions:
              - {key: boreal.dev/cluster, operator: DoesNotExist}
          matchLabelKeys: [app.kubernetes.io/component]
      containers:
        - name: compute
          image: boreal:dev
          args:
            - compute_node
            - --data-dir=/var/lib/boreal/data
            - --control=control:7000
            - --host=0.0.0.0
            - --advertise=$(BOREAL_NAME).compute
            - --port=7101
            # The SQL port of both engines.
            - --postgres-port=5432
            # The endpoints are other pods.
            - --no-handover
            # A soft limit of 4 GiB: the pages that an open transaction has changed cannot be evicted.
            - --cache-size=4294967296
            - --password-file=/etc/boreal/master-password
            # Members of rds_iam log in with tokens that these keys sign.
            - --access-keys=/etc/boreal/access-keys.json
            - --metrics-port=9101
          env:
            - name: BOREAL_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: BOREAL_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # AWS's drivers follow a failover through the instances' Services.
            - name: BOREAL_INSTANCE_DOMAIN
              value: $(BOREAL_NAMESPACE).svc
          ports:
            - name: agent
              containerPort: 7101
            - name: postgres
              containerPort: 5432
            - name: metrics
              containerPort: 9101
          startupProbe:
            httpGet: {path: /alive, port: metrics}
            periodSeconds: 1
            timeoutSeconds: 10
            failureThreshold: 300
          # Serves clients, as the writer or as a reader.
          readinessProbe:
            httpGet: {path: /ready, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 10
          # Whether the agent answers. One that restores, or waits for storage, does.
          livenessProbe:
            httpGet: {path: /alive, port: metrics}
            periodSeconds: 60
            timeoutSeconds: 15
            failureThreshold: 5
          resources:
            requests:
              cpu: 500m
              memory: 1Gi
              ephemeral-storage: 10Gi
            limits:
              memory: 4Gi
          volumeMounts:
            - name: data
              mountPath: /var/lib/boreal/data
            - name: master-password
              mountPath: /etc/boreal/master-password
              subPath: master-password
              readOnly: true
            - name: access-keys
              mountPath: /etc/boreal/access-keys.json
              subPath: access-keys.json
              readOnly: true
      volumes:
        - name: access-keys
          secret:
            secretName: boreal-access-keys
            defaultMode: 0440
        - name: data
          # Without a limit: Kubernetes would end the pod for a transaction larger than that.
          emptyDir: {}
        - name: master-password
          secret:
            secretName: boreal-master-password
            defaultMode: 0440
        - name: tls
          secret:
            secretName: boreal-tls-compute
            # PostgreSQL takes a key that root owns and its group may read.
            defaultMode: 0440
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: compute
  labels:
    app.kubernetes.io/component: compute
spec:
  maxUnavailable: 1
  # An instance that is not ready holds no data, so it never blocks a drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: boreal
      app.kubernetes.io/component: compute
