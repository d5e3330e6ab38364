# Scrapes the cluster in compose.yaml as the user "prometheus"; docs/operate/deploy.md shows how to create it.
# To deliver alerts, add an `alerting` section with your Alertmanager.
global:
  scrape_interval: 5s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  # The NameServer's port has no job, because it would repeat the metrics of the same process.
  - job_name: skylark-broker
    scheme: https
    tls_config: {ca_file: /etc/skylark/ca.pem}
    basic_auth: {username: prometheus, password_file: /etc/skylark/prometheus.password}
    static_configs:
      - targets: ["broker-0:10911", "broker-1:10911", "broker-2:10911"]
