# Storage nodes sn-1 and so on, spread over three zones. One StatefulSet, not one for each zone, so
# that an update takes one node at a time in the whole cluster: three sets would take three at once,
# one more than a quorum can spare. Which of them is in which zone is the scheduler's choice, and its
# volume keeps a node there; the node reports the zone it finds itself in.
apiVersion: v1
kind: Service
metadata:
  name: storage
  labels:
    app.kubernetes.io/component: storage
spec:
  clusterIP: None
  # A node that catches up is needed, and talked to, long before it is ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: boreal
    app.kubernetes.io/component: storage
  ports:
    - name: log
      port: 7001
      targetPort: log
    - name: frames
      port: 7002
      targetPort: frames
    - name: pages
      port: 7003
      targetPort: pages
    - name: page-frames
      port: 7004
      targetPort: page-frames
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: sn
  labels:
    app.kubernetes.io/component: storage
spec:
  # At least 6; add three at a time, one for each zone. Before you lower it, run
  # `boreal storage drain` on the nodes with the highest numbers (docs/storage.md).
  replicas: 6
  ordinals:
    start: 1
  serviceName: storage
  # All at once: a volume is created by six, and after an outage of everything each can help.
  # Updates go one by one all the same; but they do not mind nodes that are away for other reasons.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: boreal
      app.kubernetes.io/component: storage
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    # A node that was not drained before it was scaled away still has its copies.
    whenScaled: Retain
  template:
    metadata:
      labels:
        app.kubernetes.io/component: storage
    spec:
      terminationGracePeriodSeconds: 30
      topologySpreadConstraints:
        # The same number in each zone. A zone that is unreachable does not count, so that a
        # node of another one can start meanwhile; for that reason there is no minDomains either.
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: boreal
              app.kubernetes.io/component: storage
        # Better not on the same machine; but the zone is what a quorum counts by.
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: boreal
              app.kubernetes.io/component: storage
      containers:
        - name: storage
          image: boreal:dev
          args:
            - storage_node
            - --data-dir=/var/lib/boreal/data
            - --control=control:7000
            - --host=0.0.0.0
            - --advertise=$(BOREAL_NAME).storage
            - --log-port=7001
            - --frames-port=7002
            - --pages-port=7003
            - --page-frames-port=7004
            - --metrics-port=9101
            - --pages-metrics-port=9102
          env:
            - name: BOREAL_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # Kubernetes copies it from the machine the pod was given to (1.35; KEP 4742). Without it
            # the process says that it lacks --zone, and ends.
            - name: BOREAL_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
          ports:
            - name: log
              containerPort: 7001
            - name: frames
              containerPort: 7002
            - name: pages
              containerPort: 7003
            - name: page-frames
              containerPort: 7004
            - name: metrics
              containerPort: 9101
            - name: pages-metrics
              containerPort: 9102
          # Half an hour to read what is on its disk.
          startupProbe:
            httpGet: {path: /alive, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 900
          # Three times in a row: an update, and a drain that respects the budget below,
          # leave each node 10 s to catch up with the WAL before the next one goes.
          readinessProbe:
            httpGet: {path: /ready, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 10
            successThreshold: 3
          # Whether it answers, not whether it is ready: a node that catches up, or waits for its page
          # process, is at work, and to kill it would begin that work anew.
          livenessProbe:
            httpGet: {path: /alive, port: metrics}
            periodSeconds: 60
            timeoutSeconds: 15
            failureThreshold: 5
          resources:
            requests:
              cpu: 500m
              memory: 1Gi
            limits:
              memory: 2Gi
          volumeMounts:
            - name: data
              mountPath: /var/lib/boreal/data
      volumes:
        - name: tls
          secret:
            secretName: boreal-tls-storage
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 20Gi
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: storage
  labels:
    app.kubernetes.io/component: storage
spec:
  # Writes need four of six: one on purpose leaves room for a failure beside it. It stays one
  # with more nodes, because any two of them may hold the same volume.
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: boreal
      app.kubernetes.io/component: storage
