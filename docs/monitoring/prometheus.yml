# Prometheus scrape configuration for a cluster. Merge it into /etc/prometheus/prometheus.yml.
rule_files: [alerts.yml]

scrape_configs:
  - job_name: mesos-master
    static_configs: [{targets: ['m1:5050', 'm2:5050', 'm3:5050']}]

  - job_name: mesos-agent
    # A list of all agents, which README.md shows how to make.
    file_sd_configs: [{files: [agents.json]}]

# A cluster from `mesos init` needs these lines in both jobs, and agent targets that go through a master: see README.md.
#    scheme: https
#    tls_config: {ca_file: authority.crt}
#    authorization: {credentials_file: prometheus.token}
