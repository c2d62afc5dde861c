# Prometheus alerting rules for Barque's masters. They expect one scrape job for each cluster, whose name begins with "barque" and
# whose targets are all its masters: see docs/operate/monitoring.md.
#
# The label `finding` is the code under which `barque status` shows the same problem, with its remedy.
groups:
- name: barque-quorum
  rules:
  - alert: BarqueNoMasterAnswers
    expr: max by (job) (up{job=~"barque.*"}) == 0
    for: 1m
    labels: {severity: critical, finding: no-master-answers}
    annotations: {summary: "No master of {{ $labels.job }} can be scraped. Run `barque status`."}
  - alert: BarqueNoLeader
    expr: max by (job) (barque_raft_has_leader) == 0
    for: 1m
    labels: {severity: critical, finding: no-quorum}
    annotations: {summary: "{{ $labels.job }} has no leader with a quorum: reads and writes fail. Run `barque status`."}
  - alert: BarqueNoFaultTolerance
    expr: barque_raft_voters_reachable <= floor(barque_raft_voters / 2) + 1 and barque_raft_leader == 1 unless on (job) barque_masters_down_as_planned == 1
    for: 5m
    labels: {severity: warning, finding: no-fault-tolerance}
    annotations: {summary: "{{ $labels.job }} loses its quorum if one more master fails. Run `barque status`."}
  - alert: BarqueMasterDown
    expr: up{job=~"barque.*"} == 0 unless on (job) barque_masters_down_as_planned == 1
    for: 5m
    labels: {severity: warning, finding: master-unreachable}
    annotations: {summary: "{{ $labels.instance }} cannot be scraped. `barque status` shows why."}
  - alert: BarqueMasterCutOff
    expr: barque_raft_member_reachable == 0 and on (job, instance) barque_raft_leader == 1 unless on (job) barque_masters_down_as_planned == 1
    for: 5m
    labels: {severity: warning, finding: master-cut-off}
    annotations: {summary: "The leader cannot reach master {{ $labels.member }}. Run `barque status`."}
  - alert: BarqueMasterLags
    expr: (barque_raft_member_lag_seconds > 10 or barque_raft_member_lag_entries > 5000) unless on (job) barque_masters_down_as_planned == 1
    for: 5m
    labels: {severity: warning, finding: master-lags}
    annotations: {summary: "Master {{ $labels.member }} is behind the leader. Check its disk and network."}
  - alert: BarqueMasterRolledBack
    expr: barque_raft_rolled_back == 1
    for: 1m
    labels: {severity: warning, finding: master-rolled-back}
    annotations: {summary: "Master {{ $labels.instance }} was rolled back and does not vote. Start all other masters."}
  - alert: BarqueMasterDiverged
    expr: max by (job) (barque_raft_members_diverged) > 0
    labels: {severity: critical, finding: master-diverged}
    annotations: {summary: "Masters of {{ $labels.job }} have lost committed entries. Run `barque status`."}
  - alert: BarqueMasterDamaged
    expr: max by (job) (barque_raft_members_damaged) > 0
    for: 2m
    labels: {severity: critical, finding: master-damaged}
    annotations: {summary: "The data of a master of {{ $labels.job }} is damaged, and not repaired yet. Run `barque status`."}
  - alert: BarqueStatesDiffer
    expr: max by (job) (barque_raft_members_differing) > 0
    for: 1m
    labels: {severity: critical, finding: states-differ}
    annotations: {summary: "The states of masters of {{ $labels.job }} differ, and none is being repaired. Run `barque status`."}
  - alert: BarqueMasterRepaired
    expr: barque_recent_repairs > 0
    labels: {severity: warning, finding: master-repaired}
    annotations: {summary: "Master {{ $labels.instance }} had damaged or lost files and was repaired. Run `barque status`."}
  - alert: BarqueCloneRefused
    expr: max by (job) (barque_raft_members_cloned) > 0
    labels: {severity: warning, finding: clone-refused}
    annotations: {summary: "A clone of a master of {{ $labels.job }} was refused. Run `barque status`."}
  - alert: BarqueLearner
    expr: max by (job) (barque_raft_learners) > 0
    for: 15m
    labels: {severity: warning, finding: learner}
    annotations: {summary: "A master of {{ $labels.job }} is still a learner. Run `barque status`."}
  - alert: BarqueMasterMoved
    expr: max by (job) (barque_raft_address_outdated) == 1
    for: 5m
    labels: {severity: warning, finding: master-moved}
    annotations: {summary: "The log of {{ $labels.job }} has an outdated address of a master. Run `barque status`."}
  - alert: BarqueApiAddressDown
    expr: barque_api_address_problem == 1 and on (job, instance) barque_raft_leader == 1
    for: 1m
    labels: {severity: critical, finding: api-address-down}
    annotations: {summary: "The leader of {{ $labels.job }} does not answer at the API address. Run `barque status`."}
  - alert: BarqueApiAddressAtRisk
    expr: barque_api_address_problem == 1 and on (job, instance) barque_raft_leader == 0
    for: 5m
    labels: {severity: warning, finding: api-address-at-risk}
    annotations: {summary: "{{ $labels.instance }} could not hold the API address as leader. Run `barque status`."}
  # A master of 0.4.0 or earlier serves neither metric, and its cluster cannot finish an upgrade.
  - alert: BarqueUpgradeUnfinished
    expr: >-
      min by (job) (barque_level_supported) > max by (job) (barque_level_cluster)
      and count by (job) (barque_level_supported) == count by (job) (barque_raft_has_leader)
      unless on (job) barque_maintenance_running + barque_maintenance_halted > 0
    for: 1h
    labels: {severity: warning, finding: upgrade-unfinished}
    annotations: {summary: "All masters of {{ $labels.job }} support a higher level. Run `barque upgrade finish`."}
  - alert: BarqueSplitCluster
    expr: count by (job) (count by (job, cluster_id, epoch) (barque_cluster_epoch)) > 1
    for: 1m
    labels: {severity: critical, finding: split-cluster}
    annotations: {summary: "The masters of {{ $labels.job }} belong to different clusters or restores. Run `barque status`."}

- name: barque-maintenance
  rules:
  - alert: BarqueMaintenanceHalted
    expr: max by (job) (barque_maintenance_halted and barque_raft_has_leader == 1) == 1
    labels: {severity: warning, finding: maintenance-halted}
    annotations: {summary: "A reboot or upgrade of {{ $labels.job }} has halted. `barque maintenance status` shows why."}
  - alert: BarqueUpgradeReturned
    expr: max by (job) (barque_upgrade_returned and barque_raft_has_leader == 1) == 1
    labels: {severity: warning, finding: upgrade-returned}
    annotations: {summary: "An upgrade of {{ $labels.job }} has failed, and was taken back. `barque maintenance status` shows why."}
  - alert: BarqueRebootScheduleBlocked
    expr: max by (job) (barque_reboot_schedule_blocked and barque_raft_has_leader == 1) == 1
    for: 10m
    labels: {severity: warning, finding: reboot-schedule-blocked}
    annotations: {summary: "The schedule of {{ $labels.job }} cannot reboot every machine. `barque maintenance status` shows why."}

- name: barque-storage
  rules:
  - alert: BarqueDiskFull
    expr: barque_disk_free_bytes < barque_disk_reserve_bytes
    for: 1m
    labels: {severity: critical, finding: disk-full}
    annotations: {summary: "The disk of {{ $labels.instance }} is full or nearly full. Free up disk space."}
  - alert: BarqueDiskFilling
    expr: barque_disk_free_bytes < barque_disk_reserve_bytes + clamp_max(barque_disk_size_bytes / 8, 2 ^ 30) and barque_disk_free_bytes >= barque_disk_reserve_bytes
    for: 5m
    labels: {severity: warning, finding: disk-filling}
    annotations: {summary: "The disk of {{ $labels.instance }} is filling up. Free up disk space."}
  - alert: BarqueDisksRefuseWrites
    expr: max by (job) (barque_disks_refuse_writes) == 1
    for: 1m
    labels: {severity: critical, finding: disks-refuse-writes}
    annotations: {summary: "The disks of most masters of {{ $labels.job }} are full, so nothing can be created. Free up disk space."}
  - alert: BarqueDiskStalled
    expr: barque_log_stall_seconds >= 10
    labels: {severity: critical, finding: disk-stalled}
    annotations: {summary: "The disk of {{ $labels.instance }} completes no writes. Check the disk and its path."}
  - alert: BarqueSlowSync
    expr: barque_log_fsync_recent_seconds > 0.1
    for: 10m
    labels: {severity: warning, finding: slow-sync}
    annotations: {summary: "{{ $labels.instance }} syncs its log slowly. Check the load on its disk, or use a faster one."}
  - alert: BarqueStateSize
    expr: max by (job) (apiserver_storage_size_bytes / barque_storage_limit_bytes) >= 0.8 or max by (job) (barque_storage_share_exhausted) == 1
    for: 5m
    labels: {severity: warning, finding: state-size}
    annotations: {summary: "{{ $labels.job }} is near its size limit. Delete objects, or add memory to the masters."}
  - alert: BarqueStateFull
    expr: max by (job) (apiserver_storage_size_bytes / barque_storage_limit_bytes) >= 1
    for: 1m
    labels: {severity: critical, finding: state-size}
    annotations: {summary: "{{ $labels.job }} is full, and refuses new objects. `barque status` shows what takes the space."}
  - alert: BarqueMemoryTooSmall
    expr: max by (job) (barque_storage_limit_bytes / barque_storage_capacity_bytes) > 1
    for: 5m
    labels: {severity: warning, finding: memory-too-small}
    annotations: {summary: "{{ $labels.job }} accepts more objects than its smallest master can hold. Run barque status."}

- name: barque-certificates
  rules:
  - alert: BarqueClockOffset
    expr: abs(barque_clock_seconds - timestamp(barque_clock_seconds)) > 10
    for: 5m
    labels: {severity: warning, finding: clock-offset}
    annotations: {summary: "The clocks of {{ $labels.instance }} and Prometheus differ. Run `timedatectl set-ntp true`."}
  - alert: BarqueAuthorityInvalid
    expr: >-
      barque_certificate_not_before_seconds{certificate="authority"} > time()
      or barque_certificate_not_after_seconds{certificate="authority"} < time()
    for: 1m
    labels: {severity: critical, finding: authority-invalid}
    annotations: {summary: "The certificate authority of {{ $labels.job }} is not valid now. Run `barque keys replace`."}
  - alert: BarqueAuthorityExpiring
    expr: min by (job) (barque_certificate_not_after_seconds{certificate="authority"}) - time() < 180 * 86400
    for: 5m
    labels: {severity: warning, finding: authority-expiring}
    annotations: {summary: "The certificate authority of {{ $labels.job }} expires soon. Run `barque keys replace`."}
  - alert: BarqueCertificateInvalid
    expr: >-
      barque_certificate_not_before_seconds{certificate="master"} > time()
      or barque_certificate_not_after_seconds{certificate="master"} < time()
    for: 1m
    labels: {severity: critical, finding: certificate-invalid}
    annotations: {summary: "The certificate of {{ $labels.instance }} is not valid now. Check its clock, and restart it."}
  - alert: BarqueCertificateExpiring
    expr: barque_certificate_not_after_seconds{certificate="master"} - time() < 30 * 86400
    for: 5m
    labels: {severity: warning, finding: certificate-expiring}
    annotations: {summary: "{{ $labels.instance }} has not renewed its certificates. Check its clock, and restart it."}
  - alert: BarqueKeysBeingReplaced
    expr: max by (job) (barque_keys_replacing) == 1
    for: 1h
    labels: {severity: warning, finding: keys-being-replaced}
    annotations: {summary: "The old keys of {{ $labels.job }} are still valid. Run `barque keys replace --finish`."}

- name: barque-backups
  rules:
  # The limit is two intervals and ten minutes, or 25 hours if no master schedules backups.
  - alert: BarqueBackupStale
    expr: >-
      time() - max by (job) (barque_backup_last_seconds)
      > (2 * min by (job) (barque_backup_interval_seconds > 0) + 600 or max by (job) (barque_backup_interval_seconds) + 90000)
      unless on (job) barque_backup_store_enabled == 1
    for: 1h
    labels: {severity: warning, finding: backup-stale}
    annotations: {summary: "{{ $labels.job }} has no recent backup. Run `barque backup file create`."}
  - alert: BarqueBackupCopyStale
    expr: >-
      time() - max by (job) (barque_backup_last_copy_seconds)
      > (2 * min by (job) (barque_backup_interval_seconds > 0) + 600 or max by (job) (barque_backup_interval_seconds) + 90000)
      unless on (job) barque_backup_store_enabled == 1
    for: 1h
    labels: {severity: warning, finding: backup-copy-stale}
    annotations: {summary: "{{ $labels.job }} has no recent backup outside its masters. Check backups.copyTo and backups.hook."}
  - alert: BarqueBackupFailed
    expr: barque_backup_failed == 1
    for: 5m
    labels: {severity: warning, finding: backup-failed}
    annotations: {summary: "The last backup of {{ $labels.instance }} failed. `barque status` shows why."}
  - alert: BarqueNotificationsFailing
    expr: max by (job) (barque_notifications_failing) == 1
    for: 10m
    labels: {severity: warning, finding: notifications-failing}
    annotations: {summary: "{{ $labels.job }} does not deliver its notifications or its heartbeat. `barque notify status` shows why."}
  - alert: BarqueStoreRunFailed
    expr: max by (job, namespace, persistentvolumeclaim, task) (barque_backup_store_failed) == 1
    for: 30m
    labels: {severity: warning, finding: store-backup-failed}
    annotations:
      summary: "The {{ $labels.task }} of {{ or $labels.persistentvolumeclaim `the state` }} fails. `barque backup list` shows why."
      description: &last-backup >-
        {{ $of := printf "{job=%q, namespace=%q, persistentvolumeclaim=%q}) > 0" $labels.job $labels.namespace $labels.persistentvolumeclaim -}}
        Last backup: {{ with print "max(barque_backup_store_last_backup_seconds" $of | query }}{{ first . | value | humanizeTimestamp }}{{ else }}none{{ end }}.
        Last drill: {{ with print "max(barque_backup_store_last_drill_seconds" $of | query }}{{ first . | value | humanizeTimestamp }}{{ else }}none{{ end }}.
        Time to restore: {{ with print "max(barque_backup_store_restore_seconds" $of | query }}{{ first . | value | humanizeDuration }}{{ else }}unknown{{ end }}.
  - alert: BarqueVolumeUnavailable
    expr: max by (job, namespace, persistentvolumeclaim) (barque_volume_current_copies) == 0
    for: 2m
    labels: {severity: critical, finding: volume-unavailable}
    annotations: {summary: "No usable copy of {{ $labels.persistentvolumeclaim }} is left. See `barque volume list`."}
  - alert: BarqueVolumeDegraded
    expr: min by (job, namespace, persistentvolumeclaim) (barque_volume_current_copies) == 1 unless on (job, namespace, persistentvolumeclaim) barque_volume_node_in_maintenance == 1
    for: 15m
    labels: {severity: warning, finding: volume-degraded}
    annotations: {summary: "Only one copy of {{ $labels.persistentvolumeclaim }} is current. See `barque volume list`."}
  - alert: BarqueVolumeNoFailover
    expr: max by (job) (barque_volumes_without_failover) > 0
    for: 15m
    labels: {severity: warning, finding: volume-no-failover}
    annotations: {summary: "Pods of {{ $labels.job }} could not start beside the second copy of their volume. Run `barque status`."}
  - alert: BarqueStoreBackupOverdue
    expr: max by (job, namespace, persistentvolumeclaim) (barque_backup_store_overdue) == 1
    for: 5m
    labels: {severity: warning, finding: store-backup-overdue}
    annotations:
      summary: "The backup of {{ or $labels.persistentvolumeclaim `the state` }} is six hours late. See `barque backup list`."
      description: *last-backup
  - alert: BarqueStoreTakenOver
    expr: max by (job) (barque_backup_store_superseded) == 1
    for: 5m
    labels: {severity: critical, finding: store-taken-over}
    annotations: {summary: "{{ $labels.job }} was restored elsewhere, and makes no more backups. `barque status` shows what still runs."}
  - alert: BarqueSiteWithdrawn
    expr: max by (job) (barque_site_withdrawn) == 1
    for: 1m
    labels: {severity: critical, finding: site-withdrawn}
    annotations: {summary: "{{ $labels.job }} was restored elsewhere, and has released its addresses. Run `barque status`."}
  - alert: BarqueKeysNotSaved
    expr: max by (job) (barque_keys_saved) == 0 unless on (job) barque_backup_store_enabled == 1
    for: 1h
    labels: {severity: warning, finding: keys-not-saved}
    annotations: {summary: "No backup of {{ $labels.job }} can be restored without its keys. Run `barque backup file keys --to FILE`."}

- name: barque-nodes
  rules:
  - alert: BarqueEvictionsPaused
    expr: max by (job) (barque_evictions_paused) == 1
    for: 1m
    labels: {severity: critical, finding: evictions-paused}
    annotations: {summary: "Most nodes of {{ $labels.job }} are unreachable, so evictions are paused. Check the network."}
  - alert: BarqueNodeNotReady
    expr: max by (job) (barque_nodes_not_ready) > 0 unless on (job) barque_nodes_down_as_planned == 1
    for: 5m
    labels: {severity: warning, finding: node-not-ready}
    annotations: {summary: "Nodes of {{ $labels.job }} are not Ready. `barque status` names them."}
  # Without `for`: two nodes have already confirmed the fault for several seconds.
  - alert: BarqueNodePodNetwork
    expr: max by (job) (barque_nodes_pod_network_unreachable) > 0
    labels: {severity: critical, finding: node-pod-network}
    annotations: {summary: "Nodes of {{ $labels.job }} have lost the pod network. `barque status` names them."}
  - alert: BarqueNodeClockOffset
    expr: max by (job) (barque_nodes_clock_offset) > 0
    for: 5m
    labels: {severity: warning, finding: node-clock-offset}
    annotations: {summary: "Nodes of {{ $labels.job }} have wrong clocks. `barque status` names them."}
  - alert: BarqueNodeDiskPressure
    expr: max by (job) (barque_nodes_disk_pressure) > 0
    for: 5m
    labels: {severity: warning, finding: node-disk-pressure}
    annotations: {summary: "Nodes of {{ $labels.job }} have disk pressure. `barque status` names them."}
  - alert: BarqueClusterWentBack
    expr: max by (job) (barque_nodes_cluster_went_back) > 0
    labels: {severity: critical, finding: cluster-went-back}
    annotations: {summary: "{{ $labels.job }} has lost writes that its nodes saw. Run `barque status`."}
  - alert: BarqueNodeCloneRefused
    expr: max by (job) (barque_nodes_cloned) > 0
    labels: {severity: warning, finding: node-clone-refused}
    annotations: {summary: "A clone of a node of {{ $labels.job }} was refused. Run `barque status`."}
  - alert: BarqueUnknownPods
    expr: max by (job) (barque_nodes_unknown_pods) > 0
    for: 5m
    labels: {severity: warning, finding: unknown-pods}
    annotations: {summary: "Nodes of {{ $labels.job }} run pods that are unknown to the cluster. Run `barque status`."}
  - alert: BarqueImageUnavailable
    expr: max by (job) (barque_images_unavailable) > 0
    for: 2m
    labels: {severity: critical, finding: image-unavailable}
    annotations: {summary: "No Ready node of {{ $labels.job }} has an imported image. See `barque image list`."}
  - alert: BarqueImageDegraded
    expr: max by (job) (barque_images_degraded) > 0
    for: 15m
    labels: {severity: warning, finding: image-degraded}
    annotations: {summary: "Too few nodes of {{ $labels.job }} have an imported image. `barque status` shows why."}
  - alert: BarqueImageAgentsOutdated
    expr: max by (job) (barque_images_outdated_agents) > 0
    for: 1h
    labels: {severity: warning, finding: image-agents-outdated}
    annotations: {summary: "Nodes of {{ $labels.job }} are too old for imported images. `barque status` names them."}

# `barque status --check` counts these only with --workloads. A master without a leader may have outdated facts.
- name: barque-workloads
  rules:
  - alert: BarqueWorkloadDown
    expr: max by (job, namespace, kind, workload) (barque_workload_down and on (job, instance) barque_raft_has_leader == 1)
    for: 1m
    labels: {severity: critical, finding: workload-down}
    annotations: {summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.workload }} is down. Run `barque why -n {{ $labels.namespace }} {{ $labels.kind | toLower }}/{{ $labels.workload }}`."}
  - alert: BarqueWorkloadNotRolledBack
    expr: max by (job, namespace, kind, workload) (barque_workload_not_rolled_back and on (job, instance) barque_raft_has_leader == 1)
    for: 10m
    labels: {severity: warning, finding: workload-not-rolled-back}
    annotations: {summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.workload }} has a failing release that cannot be rolled back. Run `barque why -n {{ $labels.namespace }} {{ $labels.kind | toLower }}/{{ $labels.workload }}`."}
  - alert: BarqueWorkloadRolledBack
    expr: max by (job, namespace, kind, workload) (barque_workload_rolled_back and on (job, instance) barque_raft_has_leader == 1)
    labels: {severity: warning, finding: workload-rolled-back}
    annotations: {summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.workload }} has rolled back. Run `barque why -n {{ $labels.namespace }} {{ $labels.kind | toLower }}/{{ $labels.workload }}`."}
  - alert: BarqueWorkloadImageAtRisk
    expr: max by (job) (barque_workloads_image_at_risk) > 0
    for: 15m
    labels: {severity: warning, finding: workload-image-at-risk}
    annotations: {summary: "Workloads of {{ $labels.job }} would lose their image with one node. `barque status` names them."}
