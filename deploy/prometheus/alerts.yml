# Alert rules for Rapid clusters. Clusters that share a scrape job need different cluster names.
groups:
  - name: rapid
    rules:
      - alert: RapidQuorumLost
        expr: rapid_state{state=~"quorum_lost|disconnected"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reaches no majority of the voters"
          description: Its view cannot change and its exclusive work has stopped. Start the missing voters, or repair the network.

      - alert: RapidSecondCluster
        expr: count by (job, cluster_name) (group by (job, cluster_name, cluster_id) (rapid_cluster_info)) > 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The members of job {{ $labels.job }} are in {{ $value }} clusters"
          description: Each cluster may run the same exclusive work. Compare the seeds and cluster names of the members.

      # Service discovery lists only the members of one view, so the other cluster may not be scraped.
      - alert: RapidOtherClusterFound
        expr: increase(rapid_other_clusters_found_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found another cluster"
          description: Its log names the other cluster, and says whether the two merge.

      - alert: RapidItemsWithoutWorker
        expr: max by (job, kind, name) (rapid_work_unassigned) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} items of {{ $labels.kind }} '{{ $labels.name }}' have no worker"
          description: No member is eligible for them. Start a member that runs this work.

      - alert: RapidWorkBlocked
        expr: rapid_work_blocked == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has a quorum, but cannot run exclusive work"
          description: Its status and its log give the reason, such as an outage of the witness or a second cluster.

      - alert: RapidWorkHung
        expr: rapid_work_hung == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The work of {{ $labels.kind }} '{{ $labels.name }}' hangs on {{ $labels.instance }}"
          description: Its event loop or its job makes no progress. Look for code that blocks, or restart the process.

      - alert: RapidExclusiveWorkOverran
        expr: increase(rapid_exclusive_overruns_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "Exclusive work on {{ $labels.instance }} outlasted its lease"
          description: Two members may have worked on one item. Look for code that blocks or ignores cancellation.

      - alert: RapidCertificateExpires
        expr: increase(rapid_certificates_expiring_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires soon, or has expired"
          description: Its log names the file and the date. Renew the certificate; the member rereads it.
