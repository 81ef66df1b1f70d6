# Alerts for a cluster. `description` has the command that tells more.
groups:
  - name: mesos
    rules:
      - alert: MesosHasNoLeader
        expr: sum(master_elected or up{job="mesos-master"} * 0) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No master is the leader. Tasks keep running, but no new task starts, and frameworks get no offers.
          description: A quorum of masters must be running and connected. `mesos admin masters` shows their states.

      - alert: MesosHasAProblem
        expr: master_problems > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "`mesos status` reports {{ $value }} problems of the kind {{ $labels.kind }}."
          description: "`mesos status kind:{{ $labels.kind }}` has the details, and names the runbook."

      - alert: MesosHasANotice
        expr: master_notices > 0
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "`mesos status` has a notice of the kind {{ $labels.kind }}."
          description: "`mesos status kind:{{ $labels.kind }}` has the details, and names the runbook."

      - alert: MesosMasterIsDown
        expr: up{job="mesos-master"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The master {{ $labels.instance }} does not answer.
          description: The cluster stays available while it has a quorum. Run `mesos admin masters`, and `systemctl status mesos-master` on that host.

      - alert: MesosMasterIsBusy
        expr: master_event_queue_messages + master_event_queue_dispatches > 10000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} events wait at the master {{ $labels.instance }}."
          description: "`mesos frameworks` lists the frameworks, and the master flag `--rate_limits` throttles their calls."

      - alert: MesosRegistryIsSlow
        expr: registrar_state_store_ms_p99 > 2000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The master {{ $labels.instance }} takes {{ $value }} ms to write the registry.
          description: Disk writes are slow on this master, or on a quorum of the masters.

      - alert: MesosAgentIsNotRegistered
        expr: slave_registered == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The agent {{ $labels.instance }} runs, but is not registered with a master.
          description: Run `systemctl status mesos-agent` and `journalctl -u mesos-agent` on that host.

      - alert: MesosContainersDoNotStart
        expr: increase(slave_container_launch_errors[15m]) > 5
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | printf \"%.0f\" }} containers could not be started by the agent {{ $labels.instance }} in 15 minutes."
          description: "`mesos tasks state:failed since:1h` has the reasons."

      - alert: MesosTasksFail
        expr: sum(increase(master_tasks_failed[15m])) > 0.2 * sum(increase(master_tasks_finished[15m]) + increase(master_tasks_failed[15m])) > 20
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: More than 20% of terminated tasks failed.
          description: "`mesos status` names the frameworks, and `mesos logs TASK` shows a task's output."

      - alert: MesosIsFull
        expr: max(master_cpus_percent) > 0.95 or max(master_mem_percent) > 0.95
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the cluster is in use."
          description: "`mesos roles` shows by whom, and `mesos why cpus:4` whether a task would still fit."

      - alert: MesosQueueIsStalled
        expr: max(batch_tasks_ready) > 0 and max(batch_tasks_running) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} batch tasks wait for resources, and none has run for 30 minutes."
          description: "`mesos ps` lists the jobs, and `mesos why ID` explains why one waits."
