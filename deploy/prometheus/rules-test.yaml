# Unit tests of the rules: promtool test rules deploy/prometheus/rules-test.yaml
# Each check lists all alerts that fire at that time.
rule_files: [rules.yaml]
tests:
  - name: a failure alerts once, outlasts a restart of the workers, and becomes a warning after a success
    interval: 1m
    input_series:
      - { series: 'dml_health_current', values: 1x130 }
      - { series: 'dml_workflow_failing{instance="a", owner="hr", workflow="pay"}', values: 0 1x3 stale _x2 1x2 0x20 }
      - { series: 'dml_workflow_failing{instance="b", owner="hr", workflow="pay"}', values: 0 1x3 stale }
      - { series: 'dml_workflow_recent_failures{instance="a", owner="hr", workflow="pay"}', values: 0 1x3 stale _x2 1x10 0x10 }
    promql_expr_test:
      - eval_time: 0m
        expr: &firing count by (alertname, instance, owner, workflow) (ALERTS{alertstate="firing"})
        exp_samples: []
      - eval_time: 1m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="DmlWorkflowFailing", owner="hr", workflow="pay"}', value: 1 }
      - eval_time: 7m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="DmlWorkflowFailing", owner="hr", workflow="pay"}', value: 1 }
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="DmlWorkflowRunFailed", owner="hr", workflow="pay"}', value: 1 }
      - eval_time: 25m
        expr: *firing
        exp_samples: []
    alert_rule_test:
      - eval_time: 1m
        alertname: DmlWorkflowFailing
        exp_alerts:
          - exp_labels: { severity: critical, owner: hr, workflow: pay }
            exp_annotations:
              summary: The last run of hr:pay failed
              description: '`dml status` names the run. A success, or pausing the workflow, resolves this.'

  - name: a lasting delay alerts, also without a name
    interval: 1m
    input_series:
      - { series: 'dml_health_current', values: 1x130 }
      - { series: 'dml_workflow_overdue_seconds{owner="hr", workflow="pay"}', values: 60+60x3 0x20 }
      - { series: 'dml_workflow_overdue_seconds', values: 60+60x20 }
    promql_expr_test:
      - eval_time: 3m
        expr: *firing
        exp_samples: []
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="DmlWorkflowOverdue"}', value: 1 }

  - name: the ledger, a share and a quota fill
    interval: 1m
    input_series:
      - { series: 'dml_health_current', values: 1x130 }
      - { series: 'dml_ledger_bytes', values: 80x9 81x9 96 }
      - { series: 'dml_ledger_quota_bytes', values: 100x20 }
      - { series: 'dml_owner_ledger_bytes{owner="hr"}', values: 8x9 9x9 1 }
      - { series: 'dml_owner_ledger_limit_bytes{owner="hr"}', values: 10x20 }
      - { series: 'dml_owner_ledger_bytes', values: 0x20 }
      - { series: 'dml_owner_ledger_limit_bytes', values: 0x20 }
      - { series: 'dml_owner_storage_bytes{owner="hr"}', values: 8x9 9x9 1 }
      - { series: 'dml_owner_storage_limit_bytes{owner="hr"}', values: 10x20 }
    promql_expr_test:
      - eval_time: 9m
        expr: *firing
        exp_samples: []
      - eval_time: 19m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="DmlLedgerFilling"}', value: 1 }
          - { labels: '{alertname="DmlOwnerShareFilling", owner="hr"}', value: 1 }
          - { labels: '{alertname="DmlOwnerStorageFilling", owner="hr"}', value: 1 }
      - eval_time: 20m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="DmlLedgerFull"}', value: 1 }

  - name: disks fill
    interval: 1m
    input_series:
      - { series: 'dml_health_current', values: 1x130 }
      - { series: 'dml_disk_free_bytes{instance="db"}', values: 1200-10x120 }
      - { series: 'dml_disk_total_bytes{instance="db"}', values: 4000x120 }
      - { series: 'dml_disk_full{instance="db"}', values: 0x119 1 }
      - { series: 'dml_worker_disk_free_bytes{instance="w"}', values: 11x99 9x20 }
      - { series: 'dml_worker_disk_total_bytes{instance="w"}', values: 100x120 }
    promql_expr_test:
      - eval_time: 30m
        expr: *firing
        exp_samples: []
      - eval_time: 70m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="DmlDiskFullSoon", instance="db"}', value: 1 }
      - eval_time: 120m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="DmlDiskFullSoon", instance="db"}', value: 1 }
          - { labels: '{alertname="DmlDiskFilling", instance="db"}', value: 1 }
          - { labels: '{alertname="DmlDiskFilling", instance="w"}', value: 1 }
          - { labels: '{alertname="DmlDiskFull", instance="db"}', value: 1 }

  - name: a restart or an election is no outage
    interval: 1m
    input_series:
      - { series: 'dml_health_current', values: 1 0 1x7 0x20 }
      - { series: 'up{job="dml"}', values: 1 0 1x7 0x20 }
      - { series: 'up{job="other", instance="other"}', values: 0x30 }
      - { series: 'dml_db_nodes{job="dml", state="failed"}', values: 0 1 0x7 1x20 }
      - { series: 'dml_data_under_replicated', values: 0 1 0x7 1x20 }
      - { series: 'dml_workers', values: 1 0 1x7 0x20 }
      - { series: 'dml_ledger_quorum', values: 1 0 1x7 0x20 }
    promql_expr_test:
      - eval_time: 1m
        expr: *firing
        exp_samples: []
      - eval_time: 30m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="DmlHealthUnknown"}', value: 1 }
          - { labels: '{alertname="DmlNodeDown"}', value: 1 }
          - { labels: '{alertname="DmlDbNodeFailed"}', value: 1 }
          - { labels: '{alertname="DmlUnderReplicated"}', value: 1 }
          - { labels: '{alertname="DmlNoWorkers"}', value: 1 }
          - { labels: '{alertname="DmlLedgerNoQuorum"}', value: 1 }

  - name: no worker is scraped
    interval: 1m
    input_series:
      - { series: 'dml_workers', values: 1x10 }
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="DmlHealthUnknown"}', value: 1 }

  - name: one hiccup is not a slow node
    interval: 1m
    input_series:
      - { series: 'dml_health_current', values: 1x130 }
      - { series: 'dml_disk_slow', values: 0x10 1 0x18 1x40 }
      - { series: 'dml_db_nodes{state="suspected"}', values: 0x10 1 0x18 1x40 }
      - { series: 'dml_write_duration_seconds_bucket{what="records", le="0.25"}', values: 0+10x30 300x40 }
      - { series: 'dml_write_duration_seconds_bucket{what="records", le="1"}', values: 0+10x70 }
      - { series: 'dml_write_duration_seconds_bucket{what="records", le="+Inf"}', values: 0+10x70 }
      - { series: 'dml_worker_memory_refusals_total', values: 0x10 1x19 2+1x40 }
      - { series: 'dml_leases_lost_total', values: 0x10 1x19 2+1x40 }
      - { series: 'dml_requests_total{status="500"}', values: 0x10 1x19 2+1x40 }
    promql_expr_test:
      - eval_time: 18m
        expr: *firing
        exp_samples: []
      - eval_time: 70m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="DmlDiskSlow"}', value: 1 }
          - { labels: '{alertname="DmlDbNodeSlow"}', value: 1 }
          - { labels: '{alertname="DmlWritesSlow"}', value: 1 }
          - { labels: '{alertname="DmlWorkerOverloaded"}', value: 1 }
          - { labels: '{alertname="DmlLeasesLost"}', value: 1 }
          - { labels: '{alertname="DmlInternalErrors"}', value: 1 }

  - name: a certificate alerts 30 days ahead, or in the last quarter of a short lifetime
    interval: 1m
    input_series:
      - { series: 'dml_health_current', values: 1x130 }
      - { series: 'dml_certificate_expiry_timestamp_seconds{instance="year"}', values: 2595000x60 }
      - { series: 'dml_certificate_lifetime_seconds{instance="year"}', values: 31536000x60 }
      - { series: 'dml_certificate_expiry_timestamp_seconds{instance="hour"}', values: 3600x60 }
      - { series: 'dml_certificate_lifetime_seconds{instance="hour"}', values: 3600x60 }
    promql_expr_test:
      - eval_time: 44m
        expr: *firing
        exp_samples: []
      - eval_time: 46m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="DmlCertificateExpiring", instance="hour"}', value: 1 }
      - eval_time: 55m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="DmlCertificateExpiring", instance="hour"}', value: 1 }
          - { labels: '{alertname="DmlCertificateExpiring", instance="year"}', value: 1 }
          - { labels: '{alertname="DmlCertificateAboutToExpire", instance="hour"}', value: 1 }

  - name: a snapshot is missing, is taken and ages
    interval: 4m
    input_series:
      - { series: 'dml_health_current', values: 1x600 }
      - { series: 'dml_last_snapshot_timestamp_seconds{instance="a"}', values: 0x29 7200x570 }
      - { series: 'dml_last_snapshot_timestamp_seconds{instance="b"}', values: 0x600 }
    promql_expr_test:
      - eval_time: 1h
        expr: *firing
        exp_samples:
          - { labels: '{alertname="DmlSnapshotMissing"}', value: 1 }
      - eval_time: 38h
        expr: *firing
        exp_samples: []
      - eval_time: 39h
        expr: *firing
        exp_samples:
          - { labels: '{alertname="DmlSnapshotOld"}', value: 1 }

  - name: harm to data alerts at once
    interval: 1m
    input_series:
      - { series: 'dml_health_current', values: 1x130 }
      - { series: 'dml_ledger_conflict', values: 0 0 1 }
      - { series: 'dml_merge_divergence_total', values: 0 0 1 }
      - { series: 'dml_stream_dropped_rows_total', values: 0 0 1 }
    promql_expr_test:
      - eval_time: 1m
        expr: *firing
        exp_samples: []
      - eval_time: 2m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="DmlLedgerConflict"}', value: 1 }
          - { labels: '{alertname="DmlResultsDiverged"}', value: 1 }
          - { labels: '{alertname="DmlStreamRowsDropped"}', value: 1 }

  - name: losing the last db node stays critical
    interval: 1m
    input_series:
      - { series: 'dml_health_current', values: 1x130 }
      - { series: 'up{job="dml", instance="db"}', values: 1x1 0x3 }
      - { series: 'dml_db_nodes{job="dml", state="active"}', values: 1x1 stale }
    promql_expr_test:
      - eval_time: 3m
        expr: *firing
        exp_samples: []
      - eval_time: 4m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="DmlNoDbNodes"}', value: 1 }

  - name: a bucket fails, a removal and an upgrade are incomplete, a clock is wrong and queries drift
    interval: 1m
    input_series:
      - { series: 'dml_health_current', values: 1x130 }
      - { series: 'dml_bucket_failing', values: 0 1 0 1x20 }
      - { series: 'dml_removal_incomplete', values: 0 1 0 1x20 }
      - { series: 'dml_nodes_mismatched', values: 0 1 0 1x20 }
      - { series: 'dml_clock_skew_seconds{instance="w"}', values: 0x2 86400x20 }
      - { series: 'dml_deployment_drift_alarm{deployment="live", version="m@1"}', values: 0 1x20 }
    promql_expr_test:
      - eval_time: 2m
        expr: *firing
        exp_samples: []
      - eval_time: 20m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="DmlBucketFailing"}', value: 1 }
          - { labels: '{alertname="DmlRemovalIncomplete"}', value: 1 }
          - { labels: '{alertname="DmlUpgradeNeeded"}', value: 1 }
          - { labels: '{alertname="DmlClockSkew", instance="w"}', value: 1 }
          - { labels: '{alertname="DmlDeploymentDrifted"}', value: 1 }

  - name: lasting trouble with a deployment or a trigger alerts once, and resolves
    interval: 1m
    input_series:
      - { series: 'dml_health_current', values: 1x130 }
      - { series: 'dml_deployment_alert{instance="a", deployment="a", alert="DmlQualityFalling"}', values: 0 1x20 0x10 }
      - { series: 'dml_deployment_alert{instance="b", deployment="a", alert="DmlQualityFalling"}', values: 0 1x8 stale }
      - { series: 'dml_deployment_alert{deployment="b", alert="DmlOutcomesMissing"}', values: 0 1x8 stale _x2 1x8 0x10 }
      - { series: 'dml_deployment_alert{deployment="c", alert="DmlOutcomesUnusable"}', values: 0 1x20 0x10 }
      - { series: 'dml_deployment_alert{deployment="d", alert="DmlTrialStalled"}', values: 0 1x20 0x10 }
      - { series: 'dml_workflow_alert{owner="hr", workflow="pay", alert="DmlTriggerBlocked"}', values: 0 1x20 0x10 }
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples: []
      - eval_time: 20m
        expr: count by (alertname, deployment, owner, workflow) (ALERTS{alertstate="firing"})
        exp_samples:
          - { labels: '{alertname="DmlQualityFalling", deployment="a"}', value: 1 }
          - { labels: '{alertname="DmlOutcomesMissing", deployment="b"}', value: 1 }
          - { labels: '{alertname="DmlOutcomesUnusable", deployment="c"}', value: 1 }
          - { labels: '{alertname="DmlTrialStalled", deployment="d"}', value: 1 }
          - { labels: '{alertname="DmlTriggerBlocked", owner="hr", workflow="pay"}', value: 1 }
      - eval_time: 25m
        expr: *firing
        exp_samples: []
