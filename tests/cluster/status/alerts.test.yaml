# Unit tests of the alerting rules, for `promtool test rules`. Each series has a sample a minute, from Unix time 0 on.
rule_files: [../../../config/alerts.yaml]
tests:
- name: a healthy cluster
  input_series:
  - {series: 'up{job="barque"}', values: 1x120}
  - {series: 'barque_raft_has_leader{job="barque"}', values: 1x120}
  - {series: 'barque_raft_leader{job="barque"}', values: 1x120}
  - {series: 'barque_raft_voters{job="barque"}', values: 3x120}
  - {series: 'barque_raft_voters_reachable{job="barque"}', values: 3x120}
  - {series: 'barque_raft_member_reachable{job="barque"}', values: 1x120}
  - {series: 'barque_raft_member_lag_seconds{job="barque"}', values: 0x120}
  - {series: 'barque_raft_member_lag_entries{job="barque"}', values: 9x120}
  - {series: 'barque_raft_learners{job="barque"}', values: 0x120}
  - {series: 'barque_raft_rolled_back{job="barque"}', values: 0x120}
  - {series: 'barque_raft_members_diverged{job="barque"}', values: 0x120}
  - {series: 'barque_raft_members_cloned{job="barque"}', values: 0x120}
  - {series: 'barque_raft_members_damaged{job="barque"}', values: 0x120}
  - {series: 'barque_raft_members_differing{job="barque"}', values: 0x120}
  - {series: 'barque_recent_repairs{job="barque"}', values: 0x120}
  - {series: 'barque_cluster_epoch{job="barque"}', values: 1x120}
  - {series: 'barque_disk_size_bytes{job="barque"}', values: 200x120}
  - {series: 'barque_disk_free_bytes{job="barque"}', values: 130x120}
  - {series: 'barque_disk_reserve_bytes{job="barque"}', values: 100x120}
  - {series: 'barque_log_fsync_recent_seconds{job="barque"}', values: 0.005x120}
  - {series: 'barque_log_stall_seconds{job="barque"}', values: 0x120}
  - {series: 'apiserver_storage_size_bytes{job="barque"}', values: 10x120}
  - {series: 'barque_storage_capacity_bytes{job="barque"}', values: 100x120}
  - {series: 'barque_storage_limit_bytes{job="barque"}', values: 100x120}
  - {series: 'barque_clock_seconds{job="barque"}', values: 0+60x120}
  - {series: 'barque_certificate_not_before_seconds{job="barque", certificate="authority"}', values: 0x120}
  - {series: 'barque_certificate_not_after_seconds{job="barque", certificate="authority"}', values: 259200000x120}
  - {series: 'barque_certificate_not_after_seconds{job="barque", certificate="master"}', values: 25920000x120}
  - {series: 'barque_keys_replacing{job="barque"}', values: 0x120}
  - {series: 'barque_backup_interval_seconds{job="barque"}', values: 600x120}
  - {series: 'barque_backup_last_seconds{job="barque"}', values: 0+60x120}
  - {series: 'barque_backup_last_copy_seconds{job="barque"}', values: 0+60x120}
  - {series: 'barque_backup_failed{job="barque"}', values: 0x120}
  - {series: 'barque_keys_saved{job="barque"}', values: 1x120}
  - {series: 'barque_evictions_paused{job="barque"}', values: 0x120}
  - {series: 'barque_nodes_not_ready{job="barque"}', values: 0x120}
  - {series: 'barque_nodes_pod_network_unreachable{job="barque"}', values: 0x120}
  - {series: 'barque_nodes_disk_pressure{job="barque"}', values: 0x120}
  - {series: 'barque_nodes_unknown_pods{job="barque"}', values: 0x120}
  - {series: 'barque_nodes_cluster_went_back{job="barque"}', values: 0x120}
  - {series: 'barque_raft_address_outdated{job="barque"}', values: 0x120}
  - {series: 'barque_api_address_problem{job="barque"}', values: 0x120}
  - {series: 'barque_disks_refuse_writes{job="barque"}', values: 0x120}
  - {series: 'barque_storage_share_exhausted{job="barque"}', values: 0x120}
  - {series: 'barque_site_withdrawn{job="barque"}', values: 0x120}
  - {series: 'barque_volumes_without_failover{job="barque"}', values: 0x120}
  - {series: 'barque_nodes_cloned{job="barque"}', values: 0x120}
  - {series: 'barque_level_cluster{job="barque"}', values: 4x120}
  - {series: 'barque_level_supported{job="barque"}', values: 4x120}
  promql_expr_test:
  - expr: group by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 2h
    exp_samples: []
- name: a degraded cluster
  input_series:
  - {series: 'up{job="barque"}', values: 1x120}
  - {series: 'barque_raft_has_leader{job="barque"}', values: 1x120}
  - {series: 'barque_raft_leader{job="barque"}', values: 1x120}
  - {series: 'barque_raft_voters{job="barque"}', values: 3x120}
  - {series: 'barque_raft_voters_reachable{job="barque"}', values: 2x120}
  - {series: 'barque_raft_member_reachable{job="barque"}', values: 0x120}
  - {series: 'barque_raft_member_lag_seconds{job="barque"}', values: 60x120}
  - {series: 'barque_raft_member_lag_entries{job="barque"}', values: 9x120}
  - {series: 'barque_raft_learners{job="barque"}', values: 1x120}
  - {series: 'barque_raft_rolled_back{job="barque"}', values: 1x120}
  - {series: 'barque_raft_members_diverged{job="barque"}', values: 1x120}
  - {series: 'barque_raft_members_cloned{job="barque"}', values: 1x120}
  - {series: 'barque_raft_members_damaged{job="barque"}', values: 1x120}
  - {series: 'barque_raft_members_differing{job="barque"}', values: 1x120}
  - {series: 'barque_recent_repairs{job="barque"}', values: 1x120}
  - {series: 'barque_cluster_epoch{job="barque"}', values: 1x120}
  - {series: 'barque_disk_size_bytes{job="barque"}', values: 800x120}
  - {series: 'barque_disk_free_bytes{job="barque"}', values: 150x120}
  - {series: 'barque_disk_reserve_bytes{job="barque"}', values: 100x120}
  - {series: 'barque_log_fsync_recent_seconds{job="barque"}', values: 0.3x120}
  - {series: 'apiserver_storage_size_bytes{job="barque"}', values: 80x120}
  - {series: 'barque_storage_capacity_bytes{job="barque"}', values: 90x120}
  - {series: 'barque_storage_limit_bytes{job="barque"}', values: 100x120}
  - {series: 'barque_clock_seconds{job="barque"}', values: 30+60x120}
  - {series: 'barque_certificate_not_before_seconds{job="barque", certificate="authority"}', values: 0x120}
  - {series: 'barque_certificate_not_after_seconds{job="barque", certificate="authority"}', values: 8640000x120}
  - {series: 'barque_certificate_not_after_seconds{job="barque", certificate="master"}', values: 864000x120}
  - {series: 'barque_keys_replacing{job="barque"}', values: 1x120}
  - {series: 'barque_backup_interval_seconds{job="barque"}', values: 600x120}
  - {series: 'barque_backup_last_seconds{job="barque"}', values: 0x120}
  - {series: 'barque_backup_last_copy_seconds{job="barque"}', values: 0x120}
  - {series: 'barque_backup_failed{job="barque"}', values: 1x120}
  - {series: 'barque_keys_saved{job="barque"}', values: 0x120}
  - {series: 'barque_evictions_paused{job="barque"}', values: 0x120}
  - {series: 'barque_nodes_not_ready{job="barque"}', values: 1x120}
  - {series: 'barque_nodes_clock_offset{job="barque"}', values: 1x120}
  - {series: 'barque_nodes_disk_pressure{job="barque"}', values: 1x120}
  - {series: 'barque_nodes_unknown_pods{job="barque"}', values: 1x120}
  - {series: 'barque_nodes_cluster_went_back{job="barque"}', values: 1x120}
  - {series: 'up{job="barque", instance="b"}', values: 0x120}
  - {series: 'barque_cluster_epoch{job="barque", epoch="9-a-1"}', values: 1x120}
  promql_expr_test:
  - expr: group by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 2h
    exp_samples:
    - {labels: '{alertname="BarqueNoFaultTolerance"}', value: 1}
    - {labels: '{alertname="BarqueMasterDown"}', value: 1}
    - {labels: '{alertname="BarqueMasterCutOff"}', value: 1}
    - {labels: '{alertname="BarqueMasterLags"}', value: 1}
    - {labels: '{alertname="BarqueMasterRolledBack"}', value: 1}
    - {labels: '{alertname="BarqueMasterDiverged"}', value: 1}
    - {labels: '{alertname="BarqueMasterDamaged"}', value: 1}
    - {labels: '{alertname="BarqueStatesDiffer"}', value: 1}
    - {labels: '{alertname="BarqueMasterRepaired"}', value: 1}
    - {labels: '{alertname="BarqueCloneRefused"}', value: 1}
    - {labels: '{alertname="BarqueLearner"}', value: 1}
    - {labels: '{alertname="BarqueSplitCluster"}', value: 1}
    - {labels: '{alertname="BarqueDiskFilling"}', value: 1}
    - {labels: '{alertname="BarqueSlowSync"}', value: 1}
    - {labels: '{alertname="BarqueStateSize"}', value: 1}
    - {labels: '{alertname="BarqueMemoryTooSmall"}', value: 1}
    - {labels: '{alertname="BarqueClockOffset"}', value: 1}
    - {labels: '{alertname="BarqueAuthorityExpiring"}', value: 1}
    - {labels: '{alertname="BarqueCertificateExpiring"}', value: 1}
    - {labels: '{alertname="BarqueKeysBeingReplaced"}', value: 1}
    - {labels: '{alertname="BarqueBackupStale"}', value: 1}
    - {labels: '{alertname="BarqueBackupCopyStale"}', value: 1}
    - {labels: '{alertname="BarqueBackupFailed"}', value: 1}
    - {labels: '{alertname="BarqueKeysNotSaved"}', value: 1}
    - {labels: '{alertname="BarqueNodeNotReady"}', value: 1}
    - {labels: '{alertname="BarqueNodeClockOffset"}', value: 1}
    - {labels: '{alertname="BarqueNodeDiskPressure"}', value: 1}
    - {labels: '{alertname="BarqueUnknownPods"}', value: 1}
    - {labels: '{alertname="BarqueClusterWentBack"}', value: 1}
- name: a node loses the pod network for one sample
  input_series:
  - {series: 'barque_nodes_pod_network_unreachable{job="barque"}', values: 0 1 0}
  promql_expr_test:
  - expr: group by (alertname, severity) (ALERTS{alertstate="firing"})
    eval_time: 1m
    exp_samples:
    - {labels: '{alertname="BarqueNodePodNetwork", severity="critical"}', value: 1}
  - expr: group by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 2m
    exp_samples: []
- name: a broken cluster
  input_series:
  - {series: 'up{job="barque"}', values: 0x120}
  - {series: 'barque_raft_has_leader{job="barque"}', values: 0x120}
  - {series: 'barque_disk_size_bytes{job="barque"}', values: 800x120}
  - {series: 'barque_disk_free_bytes{job="barque"}', values: 50x120}
  - {series: 'barque_log_stall_seconds{job="barque"}', values: 0+60x120}
  - {series: 'barque_disk_reserve_bytes{job="barque"}', values: 100x120}
  - {series: 'barque_certificate_not_before_seconds{job="barque", certificate="authority"}', values: 2592000x120}
  - {series: 'barque_evictions_paused{job="barque"}', values: 1x120}
  promql_expr_test:
  - expr: group by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 2h
    exp_samples:
    - {labels: '{alertname="BarqueNoMasterAnswers"}', value: 1}
    - {labels: '{alertname="BarqueNoLeader"}', value: 1}
    - {labels: '{alertname="BarqueDiskFull"}', value: 1}
    - {labels: '{alertname="BarqueDiskStalled"}', value: 1}
    - {labels: '{alertname="BarqueAuthorityInvalid"}', value: 1}
    - {labels: '{alertname="BarqueEvictionsPaused"}', value: 1}
    - {labels: '{alertname="BarqueMasterDown"}', value: 1}
- name: backups by a daily job
  input_series:
  - {series: 'barque_backup_interval_seconds{job="barque"}', values: 0x120}
  - {series: 'barque_backup_last_seconds{job="barque"}', values: 0x120}
  promql_expr_test:
  - expr: group by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 2h
    exp_samples: []
- name: a backup store replaces the copies and the saved keys, and has alerts of its own
  input_series:
  - {series: 'barque_backup_store_enabled{job="barque"}', values: 1x120}
  - {series: 'barque_keys_saved{job="barque"}', values: 0x120}
  - {series: 'barque_backup_interval_seconds{job="barque"}', values: 60x120}
  - {series: 'barque_backup_last_copy_seconds{job="barque"}', values: 0x120}
  - {series: 'barque_backup_store_failed{job="barque", persistentvolumeclaim="data", task="drill"}', values: 1x120}
  - {series: 'barque_backup_store_overdue{job="barque", persistentvolumeclaim="data"}', values: 1x120}
  - {series: 'barque_backup_store_superseded{job="barque"}', values: 1x120}
  - {series: 'barque_backup_store_last_backup_seconds{job="barque", persistentvolumeclaim="data"}', values: 60x120}
  - {series: 'barque_backup_store_last_drill_seconds{job="barque", persistentvolumeclaim="other"}', values: 60x120}
  - {series: 'barque_backup_store_restore_seconds{job="barque", persistentvolumeclaim="data"}', values: 90x120}
  alert_rule_test:
  - alertname: BarqueStoreBackupOverdue
    eval_time: 2h
    exp_alerts:
    - exp_labels: {job: barque, persistentvolumeclaim: data, severity: warning, finding: store-backup-overdue}
      exp_annotations:
        summary: "The backup of data is six hours late. See `barque backup list`."
        description: "Last backup: 1970-01-01 00:01:00 +0000 UTC. Last drill: none. Time to restore: 1m 30s."
  promql_expr_test:
  - expr: group by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 2h
    exp_samples:
    - {labels: '{alertname="BarqueStoreRunFailed"}', value: 1}
    - {labels: '{alertname="BarqueStoreBackupOverdue"}', value: 1}
    - {labels: '{alertname="BarqueStoreTakenOver"}', value: 1}
- name: replicated volumes alert by their number of current copies
  input_series:
  - {series: 'barque_volume_current_copies{job="barque", persistentvolumeclaim="none"}', values: 0x120}
  - {series: 'barque_volume_current_copies{job="barque", persistentvolumeclaim="one"}', values: 1x120}
  - {series: 'barque_volume_current_copies{job="barque", persistentvolumeclaim="two"}', values: 2x120}
  - {series: 'barque_volume_current_copies{job="barque", persistentvolumeclaim="planned"}', values: 1x120}
  - {series: 'barque_volume_node_in_maintenance{job="barque", persistentvolumeclaim="planned"}', values: 1x120}
  - {series: 'barque_volume_node_in_maintenance{job="barque", persistentvolumeclaim="one"}', values: 0x120}
  - {series: 'barque_nodes_down_as_planned{job="barque"}', values: 1x120}
  promql_expr_test:
  - expr: group by (alertname, persistentvolumeclaim) (ALERTS{alertstate="firing", persistentvolumeclaim!=""})
    eval_time: 2h
    exp_samples:
    - {labels: '{alertname="BarqueVolumeUnavailable", persistentvolumeclaim="none"}', value: 1}
    - {labels: '{alertname="BarqueVolumeDegraded", persistentvolumeclaim="one"}', value: 1}
- name: rarer faults of the cluster
  input_series:
  - {series: 'barque_raft_address_outdated{job="barque", instance="a"}', values: 1x120}
  - {series: 'barque_api_address_problem{job="barque", instance="a"}', values: 1x120}
  - {series: 'barque_disks_refuse_writes{job="barque", instance="a"}', values: 1x120}
  - {series: 'barque_storage_share_exhausted{job="barque", instance="a"}', values: 1x120}
  - {series: 'barque_site_withdrawn{job="barque", instance="a"}', values: 1x120}
  - {series: 'barque_volumes_without_failover{job="barque", instance="a"}', values: 1x120}
  - {series: 'barque_nodes_cloned{job="barque", instance="a"}', values: 1x120}
  - {series: 'barque_raft_leader{job="barque", instance="a"}', values: 1x120}
  - {series: 'barque_raft_has_leader{job="barque", instance="a"}', values: 1x120}
  - {series: 'barque_level_cluster{job="barque", instance="a"}', values: 3x120}
  - {series: 'barque_level_supported{job="barque", instance="a"}', values: 4x120}
  - {series: 'barque_certificate_not_before_seconds{job="barque", instance="a", certificate="master"}', values: 2592000x120}
  promql_expr_test:
  - expr: group by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 2h
    exp_samples:
    - {labels: '{alertname="BarqueMasterMoved"}', value: 1}
    - {labels: '{alertname="BarqueApiAddressDown"}', value: 1}
    - {labels: '{alertname="BarqueUpgradeUnfinished"}', value: 1}
    - {labels: '{alertname="BarqueDisksRefuseWrites"}', value: 1}
    - {labels: '{alertname="BarqueStateSize"}', value: 1}
    - {labels: '{alertname="BarqueCertificateInvalid"}', value: 1}
    - {labels: '{alertname="BarqueVolumeNoFailover"}', value: 1}
    - {labels: '{alertname="BarqueSiteWithdrawn"}', value: 1}
    - {labels: '{alertname="BarqueNodeCloneRefused"}', value: 1}
- name: a full cluster with an older master, and a follower that could not hold the API address
  input_series:
  - {series: 'barque_raft_has_leader{job="barque", instance="a"}', values: 1x120}
  - {series: 'barque_raft_has_leader{job="barque", instance="b"}', values: 1x120}
  - {series: 'barque_level_cluster{job="barque", instance="a"}', values: 3x120}
  - {series: 'barque_level_supported{job="barque", instance="a"}', values: 4x120}
  - {series: 'barque_raft_leader{job="barque", instance="a"}', values: 0x120}
  - {series: 'barque_api_address_problem{job="barque", instance="a"}', values: 1x120}
  - {series: 'apiserver_storage_size_bytes{job="barque", instance="a"}', values: 100x120}
  - {series: 'barque_storage_limit_bytes{job="barque", instance="a"}', values: 100x120}
  promql_expr_test:
  - expr: group by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 2h
    exp_samples:
    - {labels: '{alertname="BarqueApiAddressAtRisk"}', value: 1}
    - {labels: '{alertname="BarqueStateSize"}', value: 1}
    - {labels: '{alertname="BarqueStateFull"}', value: 1}
- name: workloads alert once, and not because of a master that is cut off
  input_series:
  - {series: 'barque_raft_has_leader{job="barque", instance="a"}', values: 1x10}
  - {series: 'barque_raft_has_leader{job="barque", instance="b"}', values: 0x10}
  - {series: 'barque_workload_down{job="barque", instance="a", namespace="shop", kind="Deployment", workload="web"}', values: 1 1 stale}
  - {series: 'barque_workload_down{job="barque", instance="b", namespace="shop", kind="Deployment", workload="web"}', values: 1x10}
  - {series: 'barque_workload_rolled_back{job="barque", instance="a", namespace="shop", kind="Deployment", workload="api"}', values: 1x10}
  - {series: 'barque_workload_not_rolled_back{job="barque", instance="a", namespace="shop", kind="Deployment", workload="cart"}', values: 1x10}
  alert_rule_test:
  - alertname: BarqueWorkloadDown
    eval_time: 1m
    exp_alerts:
    - exp_labels: {job: barque, namespace: shop, kind: Deployment, workload: web, severity: critical, finding: workload-down}
      exp_annotations: {summary: "Deployment shop/web is down. Run `barque why -n shop deployment/web`."}
  promql_expr_test:
  - expr: group by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 3m
    exp_samples:
    - {labels: '{alertname="BarqueWorkloadRolledBack"}', value: 1}
  - expr: count(ALERTS{alertname="BarqueWorkloadNotRolledBack", alertstate="firing", workload="cart"})
    eval_time: 10m
    exp_samples:
    - {labels: '{}', value: 1}
- name: problems of images alert although only the leader knows them
  input_series:
  - {series: 'barque_images_unavailable{job="barque", instance="a"}', values: 1x70}
  - {series: 'barque_images_unavailable{job="barque", instance="b"}', values: 0x70}
  - {series: 'barque_images_degraded{job="barque", instance="a"}', values: 1x70}
  - {series: 'barque_images_outdated_agents{job="barque", instance="a"}', values: 1x70}
  - {series: 'barque_workloads_image_at_risk{job="barque", instance="a"}', values: 1x70}
  promql_expr_test:
  - expr: group by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 5m
    exp_samples:
    - {labels: '{alertname="BarqueImageUnavailable"}', value: 1}
  - expr: count(ALERTS{alertname=~".*Image.*", alertstate="firing"})
    eval_time: 65m
    exp_samples:
    - {labels: '{}', value: 4}
- name: machines that an operation has stopped alert only once it has halted
  input_series:
  - {series: 'up{job="barque", instance="a"}', values: 1x30}
  - {series: 'up{job="barque", instance="b"}', values: 0x30}
  - {series: 'barque_raft_has_leader{job="barque", instance="a"}', values: 1x30}
  - {series: 'barque_raft_leader{job="barque", instance="a"}', values: 1x30}
  - {series: 'barque_raft_voters{job="barque", instance="a"}', values: 3x30}
  - {series: 'barque_raft_voters_reachable{job="barque", instance="a"}', values: 2x30}
  - {series: 'barque_raft_member_reachable{job="barque", instance="a", member="b"}', values: 0x30}
  - {series: 'barque_raft_member_lag_seconds{job="barque", instance="a", member="b"}', values: 99x30}
  - {series: 'barque_nodes_not_ready{job="barque", instance="a"}', values: 1x30}
  - {series: 'barque_volume_current_copies{job="barque", instance="a"}', values: 1x30}
  - {series: 'barque_volume_node_in_maintenance{job="barque", instance="a"}', values: 1x19 0x10}
  - {series: 'barque_masters_down_as_planned{job="barque", instance="a"}', values: 1x19 0x10}
  - {series: 'barque_nodes_down_as_planned{job="barque", instance="a"}', values: 1x19 0x10}
  - {series: 'barque_maintenance_halted{job="barque", instance="a"}', values: 0x19 1x10}
  promql_expr_test:
  - expr: group by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 19m
    exp_samples: []
  - expr: group by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 26m
    exp_samples:
    - {labels: '{alertname="BarqueMaintenanceHalted"}', value: 1}
    - {labels: '{alertname="BarqueMasterCutOff"}', value: 1}
    - {labels: '{alertname="BarqueMasterDown"}', value: 1}
    - {labels: '{alertname="BarqueMasterLags"}', value: 1}
    - {labels: '{alertname="BarqueNoFaultTolerance"}', value: 1}
    - {labels: '{alertname="BarqueNodeNotReady"}', value: 1}
- name: a returned upgrade and a blocked schedule alert
  input_series:
  - {series: 'barque_raft_has_leader{job="barque", instance="a"}', values: 1x10}
  - {series: 'barque_upgrade_returned{job="barque", instance="a"}', values: 1x10}
  - {series: 'barque_reboot_schedule_blocked{job="barque", instance="a"}', values: 1x10}
  promql_expr_test:
  - expr: group by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 10m
    exp_samples:
    - {labels: '{alertname="BarqueRebootScheduleBlocked"}', value: 1}
    - {labels: '{alertname="BarqueUpgradeReturned"}', value: 1}
