# Prometheus for the cluster of deploy/k8s, as one in the namespace `monitoring` may run it: the only
# one the NetworkPolicies let in. Its service account must be allowed to get, list and watch pods in
# the namespace `boreal`.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: boreal
    kubernetes_sd_configs:
      - role: pod
        namespaces: {names: [boreal]}
    relabel_configs:
      - {source_labels: [__meta_kubernetes_pod_label_app_kubernetes_io_name], regex: "boreal(-cluster)?", action: keep}
      - {source_labels: [__meta_kubernetes_pod_container_port_name], regex: "(pages-)?metrics", action: keep}
      # As `boreal up` labels them: by the process, not by its address.
      - {source_labels: [__meta_kubernetes_pod_name], target_label: instance}
      - {source_labels: [__meta_kubernetes_pod_label_app_kubernetes_io_component], target_label: component}
      - {source_labels: [__meta_kubernetes_pod_container_port_name], regex: pages-metrics, replacement: pages, target_label: component}
      - {source_labels: [__meta_kubernetes_pod_label_topology_kubernetes_io_zone], target_label: zone}
      # Instances only: the endpoints label their series themselves.
      - {source_labels: [component, __meta_kubernetes_pod_label_boreal_dev_cluster], regex: "compute;(.+)", target_label: cluster}
