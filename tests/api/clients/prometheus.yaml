# Service discovery in a cluster, as users configure it. Nothing is scraped: the tests only read the targets found.
global: {scrape_interval: 1h}
scrape_configs:
- job_name: WAY-ROLE
  kubernetes_sd_configs: [{role: ROLE, kubeconfig_file: KUBECONFIG}]
  relabel_configs: [{action: drop, source_labels: [__address__], regex: .*}]
