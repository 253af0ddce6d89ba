# Alerts of a Boreal fleet. critical: clients are kept from working, or will be by the next
# failure; warning: look at it today; info: something happened.
#
# Most rest on what the control plane reports. Where that would hide the worst while the control
# plane itself is away, the instances' own metrics are asked too.
#
# The first cluster's series of the control plane and the endpoints have no label `cluster`.
groups:
  - name: boreal-availability
    rules:
      - alert: BorealNoWriter
        # A secondary or inactive cluster needs no writer, also while the control plane is down.
        expr: >-
          ((boreal_cluster_writer_serves == 0 and on (cluster) boreal_cluster_volume_ready == 1)
          or ((absent(boreal_instance_state{state="writer",cluster=~"|main"} == 1)
          or max by (cluster) (boreal_instance_state{state="writer",cluster!~"|main"}
          or 0 * up{job="boreal",component="compute",cluster!~"|main"}) == 0)
          and on () absent(boreal_cluster_writer_serves)))
          unless on (cluster) (min by (cluster) (boreal_cluster_secondary)
          or min by (cluster) (last_over_time(boreal_cluster_secondary[1d]))) == 1
          unless on (cluster) label_replace(max by (cluster) (boreal_cluster_active)
          or max by (cluster) (last_over_time(boreal_cluster_active[1d])),
          "cluster", "", "cluster", "main") == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: No instance of {{ or $labels.cluster "main" }} serves writes
          description: >-
            A failover takes a few seconds. `boreal events` tells whether one is under way; a writer
            cannot begin without four storage nodes.
      - alert: BorealNoWriteQuorum
        expr: >-
          sum by (cluster) (boreal_cluster_storage_alive) < 4
          or min(boreal_fleet_fewest_members_alive) < 4
          or sum by (instance) (boreal_link_state{state="streaming"}) < 4
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} of six storage nodes are alive, or reached by the writer: commits wait"
          description: Four are needed to commit, three to read. Start the missing nodes.
      - alert: BorealNoFurtherNode
        expr: >-
          sum by (cluster) (boreal_cluster_storage_alive) == 4
          or min(boreal_fleet_fewest_members_alive) == 4
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Four of six storage nodes are alive; with one less, commits wait
          description: Start the missing nodes (`boreal status`, `boreal restart sn-N`).
      - alert: BorealZoneLost
        expr: sum by (cluster, zone) (boreal_cluster_storage_alive) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No storage node of {{ or $labels.cluster "main" }} in zone {{ $labels.zone }} is alive
          description: Writes go on; with one more node lost they would not.
      - alert: BorealProcessDown
        expr: up{job="boreal"} == 0 unless on (cluster) boreal_cluster_active == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} ({{ $labels.component }}) cannot be scraped"
          description: The process is gone, hangs, or its metrics port is closed to Prometheus.
      - alert: BorealControlPlaneAway
        expr: max by (instance) (boreal_instance_control_silence_seconds) > 10
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not hear the control plane"
          description: Reads and writes go on, but there is no failover if the writer fails.
      - alert: BorealConnectionsWait
        expr: boreal_endpoint_waiting_connections > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $value }} connections wait at the {{ $labels.endpoint }} endpoint of
            {{ or $labels.cluster "main" }}
          description: No instance of that role takes connections.

  - name: boreal-redundancy
    rules:
      - alert: BorealStorageNodeAway
        expr: boreal_cluster_storage_alive{cluster=""} == 0 or boreal_fleet_node_alive == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Storage node {{ $labels.node }} (zone {{ $labels.zone }}) does not report"
          description: >-
            The others retain WAL for it until it is evicted. Start it, or give its zone a spare
            node (`boreal storage add`), which then replaces it.
      - alert: BorealReplacementBlocked
        expr: boreal_fleet_node_blocked == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Storage node {{ $labels.node }} cannot be drained or replaced"
          description: "`boreal storage list` says why."
      - alert: BorealLostRedundancy
        expr: sum by (instance) (boreal_link_state{state="streaming"}) < 6
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The writer {{ $labels.instance }} reaches {{ $value }} of six storage nodes"
          description: A node is down, cut off from the writer, or still catching up.
      - alert: BorealSegmentBehind
        expr: boreal_cluster_segment_lag_bytes > 64 * 1024 * 1024
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} lacks {{ $value | humanize1024 }}B of durable WAL"
          description: It gets it from its peers by itself; if that does not shrink, see its log.
      - alert: BorealSegmentFailed
        expr: boreal_cluster_segment_failed == 1 or boreal_pages_failed == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }}{{ $labels.instance }}: its copy of the volume is unhealthy"
          description: "`boreal status` says what is wrong."
      - alert: BorealBrokenVolume
        expr: boreal_storage_broken_volumes > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses a volume whose state it cannot trust"
          description: >-
            The node's log says why. A damaged copy is rebuilt once the other five are sound.
      - alert: BorealDamageUnrepaired
        expr: boreal_scrub_unrepaired_damage > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot repair {{ $value }} damaged files or pages"
          description: >-
            `boreal storage scrub` names them and says why. The node keeps trying; start the peers
            that are down.
      - alert: BorealDamageRepaired
        expr: sum by (instance) (increase(boreal_scrub_damage_repaired_total[1h])) > 0
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} has repaired damaged data"
          description: "`boreal events` tells what. If it recurs, check the disk or replace the node."
      - alert: BorealPagesRefused
        expr: boreal_pages_refused > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} gave up {{ $value }} pages"
          description: Other nodes have them. Its log names the pages and the reason.

  - name: boreal-lag
    rules:
      - alert: BorealIndexLag
        expr: boreal_pages_index_lag_bytes > 32 * 1024 * 1024
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The page index of {{ $labels.instance }} is {{ $value | humanize1024 }}B behind"
          description: Page reads wait for it, and with three nodes so far behind the writer is slowed.
      - alert: BorealWriterSlowed
        expr: count(boreal_segment_ack_delay_seconds > 0) >= 3
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} storage nodes hold back their acks: commits take longer"
          description: Their page indexes do not keep up with what is written.
      - alert: BorealInstanceCutOff
        expr: boreal_instance_cut_off == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reaches fewer than four storage nodes"
          description: >-
            It cannot do a writer's work, so a writer is replaced and a reader is passed over. Where
            the nodes are alive, look at the network between them and it.
      - alert: BorealReaderLag
        expr: boreal_reader_lag_seconds > 5 or boreal_reader_lag_bytes > 64 * 1024 * 1024
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Reader {{ $labels.instance }} is behind the writer"
          description: >-
            By {{ $value | humanize }} (seconds or bytes). A query on it may hold replay back, or
            its page reads are slow.
      - alert: BorealBacklog
        expr: boreal_writer_backlog_bytes > 0.5 * boreal_writer_backlog_limit_bytes
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanize1024 }}B of WAL wait for a write quorum"
          description: Four storage nodes do not keep up; PostgreSQL is made to wait.
      - alert: BorealCommitsSlow
        expr: >-
          histogram_quantile(0.99,
          sum by (instance, le) (rate(boreal_commit_latency_seconds_bucket[5m]))) > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "One commit in a hundred waits for storage {{ $value | humanizeDuration }}"
          description: See the ack latency of each node, and the time their disks take to sync.
      - alert: BorealPageReadsFail
        expr: increase(boreal_page_failures_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "PostgreSQL on {{ $labels.instance }} met I/O errors"
          description: No storage node could serve a page. The agent's log names page and reason.

  - name: boreal-space
    rules:
      - alert: BorealLogNotDropped
        expr: boreal_segment_log_kept_bytes > 2 * 1024 * 1024 * 1024
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps {{ $value | humanize1024 }}B of WAL"
          description: >-
            A storage node that is away and not evicted yet, a reader that is far behind, an
            unused replication slot or a transaction that never ends keeps log from being dropped;
            so does a --retain-log-mib larger than this.
      - alert: BorealRetirementHeld
        expr: boreal_pages_retirement_held == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot garbage collect old WAL"
          description: A page cannot be made from it. The node's log names it.
      - alert: BorealDiskFills
        expr: >-
          boreal_storage_filesystem_free_bytes / boreal_storage_filesystem_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} are free on the disk of {{ $labels.instance }}"
          description: A node whose disk is full acknowledges nothing.

  - name: boreal-backups
    rules:
      - alert: BorealReplicatorDown
        # A local fleet without backups or links runs none.
        expr: >-
          sum(boreal_replicators_alive) == 0
          and count(boreal_backup_failing or boreal_region_link_reachable) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: No replicator runs, so nothing is backed up or replicated to other regions
          description: >-
            Start it. The storage nodes keep the WAL up to their limit; beyond it the backups get
            a gap, and secondaries are seeded again.
      - alert: BorealBackupFailing
        expr: boreal_backup_failing == 1 and on () sum(boreal_replicators_alive) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The backup of {{ $labels.cluster }} fails"
          description: "`boreal backups` has the cause and the remedy. Commits are not affected."
      - alert: BorealBackupLag
        # The window of a paused cluster advances every ten archive timeouts.
        expr: >-
          time() - (boreal_backup_latest_restorable_timestamp_seconds > 0) > 900
          or boreal_backup_lag_bytes > 1024 * 1024 * 1024
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The backup of {{ $labels.cluster }} is behind"
          description: >-
            By {{ $value | humanize }} (seconds or bytes), which would be lost with the fleet. The
            store or the network to it is too slow, or the backup fails.
      - alert: BorealBackupGap
        expr: boreal_backup_gaps > min_over_time(boreal_backup_gaps[1h])
        labels: {severity: warning}
        annotations:
          summary: "The backup of {{ $labels.cluster }} has a new gap"
          description: >-
            The times in it cannot be restored. `boreal backups` shows the windows, and names an
            object that is missing.
      - alert: BorealBackupRetentionFailing
        expr: boreal_replicator_retention_failing == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Expired backups are not deleted, so the archive grows
          description: >-
            The replicator's log says why: the credentials may not allow deletion, or a backup's
            record is damaged.
      - alert: BorealRestoreFailed
        expr: boreal_restore_failed == 1
        labels: {severity: warning}
        annotations:
          summary: "The restore or import of {{ $labels.cluster }} failed"
          description: "`boreal events` tells why. The cluster serves nothing; drop it."

  - name: boreal-regions
    rules:
      - alert: BorealRegionUnreachable
        expr: boreal_region_link_reachable == 0 and on () sum(boreal_replicators_alive) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The region {{ $labels.region }} does not answer"
          description: >-
            `boreal global status` tells why. If it had the primary and is lost, run `boreal global
            failover`: regions never fail over by themselves.
      - alert: BorealSecondaryLag
        expr: boreal_replicator_secondary_lag_seconds > 10
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.global_cluster }} in {{ $labels.secondary_region }} is
            {{ $value | humanizeDuration }} behind
          description: A failover to that region would lose the commits of that time.
      - alert: BorealSecondaryDisconnected
        expr: boreal_replicator_secondary_connected == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.global_cluster }} in {{ $labels.secondary_region }} receives no WAL"
          description: >-
            `boreal global status` tells why. Once the primary's storage nodes no longer keep its
            WAL, it is seeded again.
      - alert: BorealRpoBlocksCommits
        expr: boreal_writer_rpo_blocked == 1
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: Commits wait, because no secondary is within rds.global_db_rpo
          description: Repair the link or a secondary, or set rds.global_db_rpo to -1.

  - name: boreal-zero-etl
    rules:
      - alert: BorealIntegrationNeedsAttention
        expr: boreal_warehouse_integration_state{state="needs_attention"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The integration {{ $labels.integration }} does not advance"
          description: "`boreal integration status` tells why."
      - alert: BorealIntegrationLag
        expr: boreal_warehouse_lag_seconds > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.integration }} is {{ $value | humanizeDuration }} behind its source"
          description: Once the source no longer keeps the log for it, all tables are copied again.
      - alert: BorealIntegrationTableFailed
        expr: boreal_warehouse_tables{state="failed"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.integration }} cannot replicate {{ $value }} tables"
          description: >-
            `boreal integration status` has the reasons. Repair the tables, or exclude them with the
            data filter.

  - name: boreal-certificates
    rules:
      - alert: BorealCertificateExpires
        expr: boreal_certificate_expiry_timestamp_seconds - time() < 21 * 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} has {{ $value | humanizeDuration }} left"
          description: >-
            Issue certificates anew (`boreal certificates`; `boreal up` does it for its own cluster,
            `make secrets` for the containers, deploy/k8s/secrets.sh for Kubernetes), then restart
            one process after another: each takes its new one when it starts.

  - name: boreal-events
    rules:
      - alert: BorealFailover
        expr: increase(boreal_events_total{kind="failover_completed"}[10m]) > 0
        labels: {severity: info}
        annotations:
          summary: The writer's role of {{ or $labels.cluster "main" }} moved to another instance
          description: "`boreal events` tells why, and how long it took."
      - alert: BorealFailoverFailed
        expr: increase(boreal_events_total{kind="failover_failed"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: A failover of {{ or $labels.cluster "main" }} failed
          description: "`boreal events` tells why."
      - alert: BorealInstanceLost
        expr: increase(boreal_events_total{kind="instance_lost"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: An instance of {{ or $labels.cluster "main" }} was lost
          description: "`boreal events` tells which one, and whether it is back."
