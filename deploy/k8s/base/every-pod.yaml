# The `restricted` pod security standard, a read-only root file system, the process's
# certificate, and a /tmp.
- op: add
  path: /spec/template/spec/automountServiceAccountToken
  value: false
# The variables that Kubernetes makes of Services look like our options: that of boreal-writer would
# be BOREAL_WRITER_PORT=tcp://10.96.0.7:5432.
- op: add
  path: /spec/template/spec/enableServiceLinks
  value: false
- op: add
  path: /spec/template/spec/securityContext
  value:
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    fsGroup: 10001
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile:
      type: RuntimeDefault
- op: add
  path: /spec/template/spec/containers/0/securityContext
  value:
    allowPrivilegeEscalation: false
    readOnlyRootFilesystem: true
    capabilities:
      drop: [ALL]
- op: add
  path: /spec/template/spec/containers/0/env/-
  value:
    name: BOREAL_TLS_DIR
    value: /etc/boreal/tls
- op: add
  path: /spec/template/spec/containers/0/volumeMounts/-
  value:
    name: tls
    mountPath: /etc/boreal/tls
    readOnly: true
- op: add
  path: /spec/template/spec/containers/0/volumeMounts/-
  value:
    name: tmp
    mountPath: /tmp
- op: add
  path: /spec/template/spec/volumes/-
  value:
    name: tmp
    emptyDir:
      sizeLimit: 64Mi
