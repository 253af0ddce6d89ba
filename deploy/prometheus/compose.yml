# Prometheus for the cluster of deploy/docker-compose.yml, in a container beside it.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: boreal
    static_configs:
      - {targets: ["control:9101"], labels: {component: control}}
      - {targets: ["endpoints:9101"], labels: {component: endpoints}}
      - {targets: ["aws:9101"], labels: {component: aws}}
      - {targets: ["replicator:9101"], labels: {component: replicator}}
      - {targets: ["warehouse:9101"], labels: {component: warehouse}}
      - {targets: ["sn-1:9101", "sn-2:9101"], labels: {component: storage, zone: a}}
      - {targets: ["sn-3:9101", "sn-4:9101"], labels: {component: storage, zone: b}}
      - {targets: ["sn-5:9101", "sn-6:9101"], labels: {component: storage, zone: c}}
      - {targets: ["sn-1:9102", "sn-2:9102"], labels: {component: pages, zone: a}}
      - {targets: ["sn-3:9102", "sn-4:9102"], labels: {component: pages, zone: b}}
      - {targets: ["sn-5:9102", "sn-6:9102"], labels: {component: pages, zone: c}}
      - {targets: ["db-1:9101", "db-2:9101", "db-3:9101"], labels: {component: compute}}
    # The profile `spares` may be off, so its nodes are targets only while their names resolve.
    dns_sd_configs:
      - {names: [sn-7, sn-8, sn-9], type: A, port: 9101}
      - {names: [sn-7, sn-8, sn-9], type: A, port: 9102}
    relabel_configs:
      - {source_labels: [__meta_dns_name, __address__], regex: '(.+);.+:(\d+)', replacement: "$1:$2", target_label: __address__}
      - {source_labels: [__address__], regex: 'sn-[7-9]:9101', replacement: storage, target_label: component}
      - {source_labels: [__address__], regex: 'sn-[7-9]:9102', replacement: pages, target_label: component}
      - {source_labels: [__meta_dns_name], regex: sn-7, replacement: a, target_label: zone}
      - {source_labels: [__meta_dns_name], regex: sn-8, replacement: b, target_label: zone}
      - {source_labels: [__meta_dns_name], regex: sn-9, replacement: c, target_label: zone}
      # As `boreal up` names them: by the process, not by its address.
      - {source_labels: [__address__], regex: '([^:]+):\d+', target_label: instance}
