# Drains of several nodes must leave a leader and a standby.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: control
spec:
  maxUnavailable: 1
  # Its state is in etcd, so a pod that is not ready need not block a drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: boreal
      app.kubernetes.io/component: control
