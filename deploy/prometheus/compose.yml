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
    relabel_configs:
      # As `boreal up` names them: by the process, not by its address.
      - {source_labels: [__address__], regex: '([^:]+):\d+', target_label: instance}
