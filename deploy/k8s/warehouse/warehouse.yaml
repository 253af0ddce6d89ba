# The warehouse: it replicates tables and answers the AWS API's statements. No commit depends on it.
apiVersion: v1
kind: Service
metadata:
  name: warehouse
  labels: &labels
    app.kubernetes.io/name: boreal
    app.kubernetes.io/component: warehouse
spec:
  # Not headless: the AWS API's connection must find a new pod at the same address.
  publishNotReadyAddresses: true
  selector: *labels
  ports:
    - name: warehouse
      port: 7600
      targetPort: warehouse
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: warehouse
  labels: &labels
    app.kubernetes.io/name: boreal
    app.kubernetes.io/component: warehouse
spec:
  # Never two: they would take the same replication slots.
  replicas: 1
  serviceName: warehouse
  # A pod that a wrong Secret keeps from starting must not hold up its own replacement.
  podManagementPolicy: Parallel
  selector:
    matchLabels: *labels
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  template:
    metadata:
      labels: *labels
    spec:
      # It never calls the API server.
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
      containers:
        - name: warehouse
          image: boreal:dev
          args:
            - warehouse
            - --data-dir=/var/lib/boreal/data
            - --control=control:7000
            - --endpoint=boreal-writer:5432
            - --host=0.0.0.0
            - --port=7600
            - --metrics-port=9101
          env:
            - name: BOREAL_TLS_DIR
              value: /etc/boreal/tls
          # The object store's address and credentials, for Iceberg targets.
          envFrom:
            - secretRef:
                name: boreal-archive
                optional: true
          ports:
            - name: warehouse
              containerPort: 7600
            - name: metrics
              containerPort: 9101
          readinessProbe:
            httpGet: {path: /ready, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 10
          livenessProbe:
            httpGet: {path: /alive, port: metrics}
            periodSeconds: 60
            timeoutSeconds: 15
            failureThreshold: 5
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            requests:
              cpu: 250m
              memory: 512Mi
            limits:
              # Unless BOREAL_MEMORY_MIB is set, it uses three quarters of this, up to 4 GiB.
              memory: 4Gi
          volumeMounts:
            - name: data
              mountPath: /var/lib/boreal/data
            - name: tls
              mountPath: /etc/boreal/tls
              readOnly: true
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: tls
          secret:
            secretName: boreal-tls-warehouse
            defaultMode: 0440
        - name: tmp
          emptyDir:
            sizeLimit: 64Mi
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 20Gi
