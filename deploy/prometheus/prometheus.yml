# Scrapes every member of one cluster. Replace the addresses with the admin endpoints of your agents,
# and put their RAPID_ADMIN_TOKEN into the file rapid-admin-token, beside this one.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: rapid
    # Each agent lists all members of its view. Name several, so that discovery survives the loss of one.
    # Prometheus 2.42 has no default for the type of authorization here.
    http_sd_configs:
      - url: "http://10.0.0.1:7480/targets?sick=include"
        refresh_interval: 15s
        authorization: {type: Bearer, credentials_file: rapid-admin-token}
      - url: "http://10.0.0.2:7480/targets?sick=include"
        refresh_interval: 15s
        authorization: {type: Bearer, credentials_file: rapid-admin-token}
      - url: "http://10.0.0.3:7480/targets?sick=include"
        refresh_interval: 15s
        authorization: {type: Bearer, credentials_file: rapid-admin-token}
    relabel_configs:
      - {source_labels: [__meta_rapid_endpoint], target_label: member}
