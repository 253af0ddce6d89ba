# The control planes' shared state: three members, one in each zone. Two are a quorum.
apiVersion: v1
kind: Service
metadata:
  name: etcd
  labels:
    app.kubernetes.io/name: boreal
    app.kubernetes.io/component: etcd
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: boreal
    app.kubernetes.io/component: etcd
  ports:
    - name: client
      port: 2379
      targetPort: client
    - name: peer
      port: 2380
      targetPort: peer
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: etcd
  labels:
    app.kubernetes.io/name: boreal
    app.kubernetes.io/component: etcd
spec:
  replicas: 3
  serviceName: etcd
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: boreal
      app.kubernetes.io/component: etcd
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  template:
    metadata:
      labels:
        app.kubernetes.io/name: boreal
        app.kubernetes.io/component: etcd
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 15
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: boreal
              app.kubernetes.io/component: etcd
      # A known member that has lost its disk rejoins as a new member.
      initContainers:
        - name: join
          image: boreal:dev
          args:
            - control_plane.ha.member
            - --state=etcds://etcd-0.etcd:2379,etcd-1.etcd:2379,etcd-2.etcd:2379
            - --tls-dir=/etc/boreal/tls
            - --peer-url=https://$(POD_NAME).etcd:2380
            - --data-dir=/var/lib/etcd/data
            - /run/etcd/state
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
          securityContext: &locked
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            requests:
              cpu: 50m
              memory: 64Mi
            limits:
              memory: 256Mi
          volumeMounts:
            - name: data
              mountPath: /var/lib/etcd
            - name: tls
              mountPath: /etc/boreal/tls
              readOnly: true
            - name: state
              mountPath: /run/etcd
      containers:
        - name: etcd
          image: registry.k8s.io/etcd:3.6.8-0
          command:
            - etcd
            - --name=$(POD_NAME)
            - --data-dir=/var/lib/etcd/data
            - --listen-client-urls=https://0.0.0.0:2379
            - --advertise-client-urls=https://$(POD_NAME).etcd:2379
            - --listen-peer-urls=https://0.0.0.0:2380
            - --initial-advertise-peer-urls=https://$(POD_NAME).etcd:2380
            - --initial-cluster=etcd-0=https://etcd-0.etcd:2380,etcd-1=https://etcd-1.etcd:2380,etcd-2=https://etcd-2.etcd:2380
            - $(JOIN)
            # Clients need a certificate of this cluster's authority.
            - --client-cert-auth
            - --trusted-ca-file=/etc/boreal/tls/ca.crt
            - --cert-file=/etc/boreal/tls/tls.crt
            - --key-file=/etc/boreal/tls/tls.key
            # Encrypted; network.yaml restricts access.
            - --peer-auto-tls
            # Each change stores a cluster's whole state.
            - --auto-compaction-mode=revision
            - --auto-compaction-retention=100
            # Zones are a millisecond apart: half a second without its leader is enough to elect
            # another. That one extends the control plane's lease by this timeout, too.
            - --heartbeat-interval=100
            - --election-timeout=500
            # The members' log is synced at once; the database behind it may follow. An idle member
            # sleeps longer.
            - --backend-batch-interval=1s
            - --listen-metrics-urls=http://0.0.0.0:2381
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: JOIN
              valueFrom:
                fileKeyRef:
                  volumeName: state
                  path: state
                  key: JOIN
            # It has little to do, and a quarter less when it does not wake a second thread for it.
            - name: GOMAXPROCS
              value: "1"
          ports:
            - name: client
              containerPort: 2379
            - name: peer
              containerPort: 2380
            - name: health
              containerPort: 2381
          readinessProbe:
            httpGet:
              path: /readyz
              port: health
            periodSeconds: 10
            timeoutSeconds: 5
          livenessProbe:
            httpGet:
              path: /livez
              port: health
            periodSeconds: 60
            timeoutSeconds: 15
            failureThreshold: 5
          securityContext: *locked
          resources:
            requests:
              cpu: 50m
              memory: 64Mi
            limits:
              memory: 512Mi
          volumeMounts:
            - name: data
              mountPath: /var/lib/etcd
            - name: tls
              mountPath: /etc/boreal/tls
              readOnly: true
      volumes:
        - name: state
          emptyDir: {}
        - name: tls
          secret:
            secretName: boreal-tls-etcd
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 1Gi
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: etcd
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: boreal
      app.kubernetes.io/component: etcd
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: etcd
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/component: etcd
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: control
      ports:
        - {port: 2379, protocol: TCP}
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: etcd
      ports:
        - {port: 2379, protocol: TCP}
        - {port: 2380, protocol: TCP}
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: etcd
      ports:
        - {port: 2379, protocol: TCP}
        - {port: 2380, protocol: TCP}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: control-to-etcd
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/component: control
  policyTypes: [Egress]
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: etcd
      ports:
        - {port: 2379, protocol: TCP}
