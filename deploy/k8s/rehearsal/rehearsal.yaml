# A second pair of endpoints for the cluster `main`. The component's label gives the pod the network
# policies of the usual endpoints. The name's label keeps it out of their Services.
apiVersion: v1
kind: Service
metadata:
  name: rehearsal-writer
  labels: &labels
    app.kubernetes.io/name: rehearsal
    app.kubernetes.io/component: endpoints
spec:
  selector: *labels
  ports:
    - {name: postgres, port: 5432, targetPort: writer}
---
apiVersion: v1
kind: Service
metadata:
  name: rehearsal-reader
  labels: &labels
    app.kubernetes.io/name: rehearsal
    app.kubernetes.io/component: endpoints
spec:
  selector: *labels
  ports:
    - {name: postgres, port: 5432, targetPort: reader}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: rehearsal
  labels: &labels
    app.kubernetes.io/name: rehearsal
    app.kubernetes.io/component: endpoints
spec:
  # One, so that all clients see the writer endpoint move at the same time.
  replicas: 1
  selector:
    matchLabels: *labels
  template:
    metadata:
      labels: *labels
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: rehearsal
          image: boreal:dev
          args:
            - control_plane.endpoints.rehearsal
            - --control=control:7000
            - --cluster=main
            - --host=0.0.0.0
            - --port=5432
            - --reader-port=5433
            - --metrics-port=9101
            - --stale-dns=5
          env:
            - {name: BOREAL_TLS_DIR, value: /etc/boreal/tls}
            - {name: BOREAL_SILENT, value: "false"}
          ports:
            - {name: writer, containerPort: 5432}
            - {name: reader, containerPort: 5433}
            - {name: metrics, containerPort: 9101}
          readinessProbe:
            httpGet: {path: /ready, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 10
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            requests: {cpu: 50m, memory: 128Mi}
            limits: {memory: 512Mi}
          volumeMounts:
            - {name: tls, mountPath: /etc/boreal/tls, readOnly: true}
      volumes:
        - name: tls
          secret:
            secretName: boreal-tls-endpoints
            defaultMode: 0440
