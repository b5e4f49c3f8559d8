# Unit tests for `promtool test rules`. Each alert has a case that fires and a case that must stay silent.
rule_files: [../../../deploy/prometheus/alerts.yml]
evaluation_interval: 30s

tests:
  - name: a lasting loss of the quorum fires, and a short one does not
    interval: 30s
    input_series:
      - {series: 'rapid_state{job="j", instance="a", state="quorum_lost"}', values: "0 1x10"}
      - {series: 'rapid_state{job="j", instance="b", state="quorum_lost"}', values: "0 0 0 0 1 0x6"}
      - {series: 'rapid_state{job="j", instance="c", state="healthy"}', values: "1x11"}
      - {series: 'rapid_state{job="j", instance="d", state="disconnected"}', values: "0 1x10"}
    alert_rule_test:
      - alertname: RapidQuorumLost
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: j, instance: d, state: disconnected}
            exp_annotations:
              summary: d reaches no majority of the voters
              description: Its view cannot change and its exclusive work has stopped. Start the missing voters, or repair the network.
          - exp_labels: {severity: critical, job: j, instance: a, state: quorum_lost}
            exp_annotations:
              summary: a reaches no majority of the voters
              description: Its view cannot change and its exclusive work has stopped. Start the missing voters, or repair the network.

  - name: two ids under one name fire, and clusters of other names or jobs do not
    interval: 30s
    input_series:
      - {series: 'rapid_cluster_info{job="split", instance="a", cluster_id="1"}', values: "1x10"}
      - {series: 'rapid_cluster_info{job="split", instance="b", cluster_id="1"}', values: "1x10"}
      - {series: 'rapid_cluster_info{job="split", instance="c", cluster_id="2"}', values: "1x10"}
      - {series: 'rapid_cluster_info{job="j", instance="d", cluster_id="3", cluster_name="x"}', values: "1x10"}
      - {series: 'rapid_cluster_info{job="j", instance="e", cluster_id="3", cluster_name="x"}', values: "1x10"}
      - {series: 'rapid_cluster_info{job="j", instance="f", cluster_id="4", cluster_name="y"}', values: "1x10"}
    alert_rule_test:
      - {alertname: RapidSecondCluster, eval_time: 30s, exp_alerts: []}
      - alertname: RapidSecondCluster
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: split}
            exp_annotations:
              summary: The members of job split are in 2 clusters
              description: Each cluster may run the same exclusive work. Compare the seeds and cluster names of the members.

  - name: a newly found cluster fires for a while
    interval: 1m
    input_series:
      - {series: 'rapid_other_clusters_found_total{job="j", instance="a"}', values: "0 0 1x30"}
      - {series: 'rapid_other_clusters_found_total{job="j", instance="b"}', values: "3x32"}
    alert_rule_test:
      - alertname: RapidOtherClusterFound
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: j, instance: a}
            exp_annotations:
              summary: a has found another cluster
              description: Its log names the other cluster, and says whether the two merge.
      - {alertname: RapidOtherClusterFound, eval_time: 20m, exp_alerts: []}

  - name: items without a worker fire once for all members, and a hand-off does not
    interval: 30s
    input_series:
      - {series: 'rapid_work_unassigned{job="j", instance="a", kind="shards", name="orders"}', values: "4x10"}
      - {series: 'rapid_work_unassigned{job="j", instance="b", kind="shards", name="orders"}', values: "4x10"}
      - {series: 'rapid_work_unassigned{job="j", instance="a", kind="shards", name="mail"}', values: "0x4 2 2 0x4"}
    alert_rule_test:
      - alertname: RapidItemsWithoutWorker
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: j, kind: shards, name: orders}
            exp_annotations:
              summary: 4 items of shards 'orders' have no worker
              description: No member is eligible for them. Start a member that runs this work.

  - name: blocked work fires, and the first wait of a new cluster does not
    interval: 30s
    input_series:
      - {series: 'rapid_work_blocked{job="j", instance="a"}', values: "0 1x10"}
      - {series: 'rapid_work_blocked{job="j", instance="b"}', values: "0 0 0 0 1 0x6"}
    alert_rule_test:
      - alertname: RapidWorkBlocked
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: j, instance: a}
            exp_annotations:
              summary: a has a quorum, but cannot run exclusive work
              description: Its status and its log give the reason, such as an outage of the witness or a second cluster.

  - name: work that hangs fires, and a short stall does not
    interval: 30s
    input_series:
      - {series: 'rapid_work_hung{job="j", instance="a", kind="shards", name="orders"}', values: "0 1x10"}
      - {series: 'rapid_work_hung{job="j", instance="b", kind="shards", name="orders"}', values: "0x4 1 1 0x4"}
    alert_rule_test:
      - alertname: RapidWorkHung
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: j, instance: a, kind: shards, name: orders}
            exp_annotations:
              summary: The work of shards 'orders' hangs on a
              description: Its event loop or its job makes no progress. Look for code that blocks, or restart the process.

  - name: the first overrun fires, and a restart that resets the counter does not
    interval: 1m
    input_series:
      - {series: 'rapid_exclusive_overruns_total{job="j", instance="a"}', values: "0 0 1x30"}
      - {series: 'rapid_exclusive_overruns_total{job="j", instance="b"}', values: "2 2 0x30"}
    alert_rule_test:
      - alertname: RapidExclusiveWorkOverran
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: j, instance: a}
            exp_annotations:
              summary: Exclusive work on a outlasted its lease
              description: Two members may have worked on one item. Look for code that blocks or ignores cancellation.
      - {alertname: RapidExclusiveWorkOverran, eval_time: 20m, exp_alerts: []}

  - name: an expiring certificate fires until it is renewed
    interval: 1m
    input_series:
      - {series: 'rapid_certificates_expiring_total{job="j", instance="a"}', values: "1+12x5 61x10"}
    alert_rule_test:
      - alertname: RapidCertificateExpires
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: j, instance: a}
            exp_annotations:
              summary: A certificate of a expires soon, or has expired
              description: Its log names the file and the date. Renew the certificate; the member rereads it.
      - {alertname: RapidCertificateExpires, eval_time: 12m, exp_alerts: []}
