# Scrapes the pods of ../kubernetes/deployment.yaml, which has no agents.
# Prometheus must run in the Kubernetes cluster, with a Role that may get, list and watch pods.
# Use an official build: that of Debian 12 lacks kubernetes_sd_configs.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: rapid
    kubernetes_sd_configs:
      - role: pod
        namespaces: {names: [default]}  # the namespace of the Deployment
        selectors:
          - {role: pod, label: app.kubernetes.io/name=shop}
    relabel_configs:
      - {source_labels: [__meta_kubernetes_pod_container_port_name], regex: http, action: keep}
      - {source_labels: [__meta_kubernetes_pod_name], target_label: pod}
