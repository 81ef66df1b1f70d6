# Unit tests for the alerts in docs/monitoring. Samples are one minute apart.
rule_files: [../../../docs/monitoring/alerts.yml]
evaluation_interval: 1m

tests:
  - name: a quiet cluster
    interval: 1m
    input_series:
      - {series: 'up{job="mesos-master", instance="m1"}', values: '1x60'}
      - {series: 'up{job="mesos-master", instance="m2"}', values: '1x60'}
      - {series: 'master_elected{job="mesos-master", instance="m1"}', values: '1x60'}
      - {series: 'master_elected{job="mesos-master", instance="m2"}', values: '0x60'}
      - {series: 'master_tasks_finished{instance="m1"}', values: '0+100x60'}
      - {series: 'master_tasks_failed{instance="m1"}', values: '0+1x60'}
      - {series: 'master_cpus_percent{instance="m1"}', values: '0.5x60'}
      - {series: 'master_problems{instance="m1", kind="backup_failing"}', values: '0x60'}
      - {series: 'slave_registered{instance="a1"}', values: '1x60'}
      - {series: 'batch_tasks_ready{instance="m1"}', values: '900x60'}
      - {series: 'batch_tasks_running{instance="m1"}', values: '8x60'}
    promql_expr_test:
      - {expr: 'ALERTS', eval_time: 50m, exp_samples: []}

  - name: a cluster in trouble
    interval: 1m
    input_series:
      - {series: 'up{job="mesos-master", instance="m1"}', values: '1x10 0x50'}
      - {series: 'up{job="mesos-master", instance="m2"}', values: '1x60'}
      - {series: 'master_elected{job="mesos-master", instance="m2"}', values: '0x60'}
      - {series: 'master_tasks_finished{instance="m2"}', values: '0+10x60'}
      - {series: 'master_tasks_failed{instance="m2"}', values: '0+10x60'}
      - {series: 'master_cpus_percent{instance="m2"}', values: '0.99x60'}
      - {series: 'master_mem_percent{instance="m2"}', values: '0.1x60'}
      - {series: 'master_event_queue_messages{instance="m2"}', values: '60000x60'}
      - {series: 'master_event_queue_dispatches{instance="m2"}', values: '0x60'}
      - {series: 'registrar_state_store_ms_p99{instance="m2"}', values: '3000x60'}
      - {series: 'slave_registered{instance="a1"}', values: '0x60'}
      - {series: 'master_problems{instance="m2", kind="backup_failing"}', values: '1x60'}
      - {series: 'master_notices{instance="m2", kind="expiring"}', values: '1x60'}
      - {series: 'slave_container_launch_errors{instance="a1"}', values: '0+1x60'}
      - {series: 'batch_tasks_ready{instance="m1"}', values: '900x60'}
      - {series: 'batch_tasks_running{instance="m1"}', values: '0x60'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples:
          - {labels: '{alertname="MesosHasNoLeader"}', value: 1}
          - {labels: '{alertname="MesosMasterIsDown"}', value: 1}
          - {labels: '{alertname="MesosMasterIsBusy"}', value: 1}
          - {labels: '{alertname="MesosRegistryIsSlow"}', value: 1}
          - {labels: '{alertname="MesosAgentIsNotRegistered"}', value: 1}
          - {labels: '{alertname="MesosHasAProblem"}', value: 1}
          - {labels: '{alertname="MesosHasANotice"}', value: 1}
          - {labels: '{alertname="MesosContainersDoNotStart"}', value: 1}
          - {labels: '{alertname="MesosTasksFail"}', value: 1}
          - {labels: '{alertname="MesosIsFull"}', value: 1}
          - {labels: '{alertname="MesosQueueIsStalled"}', value: 1}
