# Alerts for Serfdom. docs/guides/alerts.md shows you how to set them up.
# Each cluster is one job, whose name is `serf` or begins with `serf-`. A PodMonitor may put `NAMESPACE/` before it.
# Scrape the agents at least once a minute.

groups:
  # Each agent counts the instances of the whole cluster. The lowest count applies: some clients receive that answer.
  # A ServiceMonitor gives each target its own label `service`. Prometheus then renames ours, and label_replace undoes that.
  - name: serf-services
    rules:
      - alert: SerfServiceDown
        expr: >-
          min by (job, service) (
            label_replace(serf_service_available_instances and serf_service_instances > 0, "service", "$1", "exported_service", "(.+)")
          ) == 0
        for: 1m
        labels: { severity: critical, code: service-unavailable }
        annotations:
          summary: The service {{ $labels.service }} has no available instance.
          description: Run `serf checks -cluster` for the reasons.

      # The past is read from Prometheus, because an agent that restarts forgets the service.
      - alert: SerfServiceGone
        expr: >-
          max by (job, service) (label_replace(max_over_time(serf_service_instances[1h]), "service", "$1", "exported_service", "(.+)")) > 0
          unless on (job, service) label_replace(serf_service_instances > 0, "service", "$1", "exported_service", "(.+)")
          and on (job) serf_services
        for: 1m
        labels: { severity: critical, code: service-gone }
        annotations:
          summary: The last instance of the service {{ $labels.service }} has left.
          description: Run `serf history` for the cause. This alert ends after an hour, also if no instance returns.

      # Instances that leave also lower the total, so the rule compares with its recent maximum.
      # Those with the weight 0 are not expected, and can be removed without an alert.
      - alert: SerfServiceShort
        expr: >-
          (min by (job, service) (label_replace(serf_service_available_instances, "service", "$1", "exported_service", "(.+)")) > 0)
          < clamp_min((
            max by (job, service) (label_replace(max_over_time(serf_service_instances[1h]), "service", "$1", "exported_service", "(.+)"))
            - max by (job, service) (
              label_replace(max_over_time(serf_service_standby_instances[1h]), "service", "$1", "exported_service", "(.+)")
            ) > 1
          ) / 2, 2)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The service {{ $labels.service }} has only {{ $value }} of its instances available.
          description: Run `serf checks -cluster` for the reasons, and `serf history` for instances that have left.

      # A service without any instance has no count, so it gets a 0.
      - alert: SerfServiceBelowMinimum
        expr: >-
          min by (job, service) (
            label_replace(serf_service_available_instances or 0 * serf_service_minimum_instances, "service", "$1", "exported_service", "(.+)")
          )
          < max by (job, service) (label_replace(serf_service_minimum_instances, "service", "$1", "exported_service", "(.+)"))
        for: 1m
        labels: { severity: critical, code: below-minimum }
        annotations:
          summary: The service {{ $labels.service }} is below its minimum, with {{ $value }} of its instances available.
          description: Run `serf services {{ $labels.service }}` to see which are out, and `serf history` for those that have left.

      - alert: SerfDeployFailed
        expr: >-
          max by (job, service, member) (label_replace(serf_problem{code="deploy-failed"}, "service", "$1", "exported_service", "(.+)"))
        for: 1m
        labels: { severity: warning, code: deploy-failed }
        annotations:
          summary: A deploy of {{ $labels.service }} has failed on {{ $labels.member }}, where the service stays out of rotation.
          description: Run `serf status` for the reason, and for the commands that finish the deploy or go back.

      - alert: SerfServiceCheckFailing
        expr: serf_service_check_failing == 1
        for: 5m
        labels: { severity: warning, code: service-failing }
        annotations:
          summary: The check {{ $labels.check }} of {{ $labels.service_id }} fails on {{ $labels.instance }}.
          description: Run `serf checks` there for its error.

  - name: serf-members
    rules:
      - alert: SerfMemberFailed
        expr: max by (job) (serf_members{status="failed"}) > 0
        for: 5m
        labels: { severity: warning, code: member-down }
        annotations:
          summary: Agents list {{ $value }} of the members as failed.
          description: Run `serf members -status=failed`. Remove a machine that will not return with `serf force-leave`.

      # A member that has left is no longer a target, so only the others can report it. The wait lets a machine reboot.
      - alert: SerfMemberAway
        expr: max by (job, member) (serf_problem{code="member-away"})
        for: 10m
        labels: { severity: warning, code: member-away }
        annotations:
          summary: The member {{ $labels.member }} has left, and has not returned.
          description: Start the machine or its agent. If it is gone for good, run `serf status` for the command that retires it.

      # An agent with a bad link reports all of its peers, so half of the agents must name the member.
      - alert: SerfMemberFlapping
        expr: >-
          count by (job, member) (serf_flapping_member_outages)
          >= on (job) group_left count by (job) (serf_members_digest) / 2
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The member {{ $labels.member }} is flapping.
          description: Run `serf history` for the times and causes of its outages. Examine its link, its load and its log.

      - alert: SerfSiteLost
        expr: max by (job) (serf_lost_sites) > 0
        for: 1m
        labels: { severity: critical, code: site-lost }
        annotations:
          summary: Agents cannot reach {{ $value }} of the sites.
          description: Run `serf doctor` for their names.

  # Prometheus reads the agents at different moments, so their digests differ while a cluster keeps changing.
  # A difference counts only if the digest of some agent stands still.
  - name: serf-agreement
    rules:
      - alert: SerfClusterSplit
        expr: >-
          count by (job) (count_values by (job) ("digest", serf_members_digest)) > 1
          and on (job) changes(serf_members_digest[2m]) == 0
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: The agents have {{ $value }} different lists of live members.
          description: Agents with the same serf_members_digest are on one side. Run `serf doctor` on each side.

      - alert: SerfServicesDiffer
        expr: >-
          count by (job) (count_values by (job) ("digest", serf_services_digest)) > 1
          and on (job) changes(serf_services_digest[2m]) == 0
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: The agents have {{ $value }} different lists of instances.
          description: Run `serf doctor` on an agent whose serf_services_digest differs.

      - alert: SerfValuesDiffer
        expr: >-
          count by (job) (count_values by (job) ("digest", serf_values_digest)) > 1
          and on (job) changes(serf_values_digest[2m]) == 0
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: The agents have {{ $value }} different versions of the key-value store.
          description: Run `serf doctor` on an agent whose serf_values_digest differs.

  - name: serf-values
    rules:
      - alert: SerfValuesBehind
        expr: serf_values_confirmed == 0 or serf_values_lag_seconds > 0 or serf_foreign_members > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The agent {{ $labels.instance }} does not receive the values of all its peers.
          description: Run `serf doctor` there for the cause.

      - alert: SerfValuesNearLimit
        expr: >-
          count by (job) (
            serf_shared_keys - serf_deleted_keys > 80000 or serf_deleted_keys > 150000
            or serf_shared_bytes - serf_deleted_bytes > 0.8 * 16 * 2^20 or serf_deleted_bytes > 10e6
          )
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The key-value store is near a limit, at which writes fail.
          description: Run `serf doctor` for the limit and the remedy.

      - alert: SerfValuesNotStored
        expr: increase(serf_state_store_failures_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: The agent {{ $labels.instance }} cannot write the key-value store to disk.
          description: The disk of its data_dir is full or fails. Run `serf doctor` there.

  - name: serf-agents
    rules:
      - alert: SerfNoAgents
        expr: absent(up{job=~"(.+/)?serf(-.+)?"} == 1)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: Prometheus reads no agent, so it cannot see the faults of the cluster.
          description: Look at the targets of Prometheus, the name of the job, and the agent that lists the targets.

      - alert: SerfAgentDown
        expr: up{job=~"(.+/)?serf(-.+)?"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: Prometheus cannot read the agent {{ $labels.instance }}.
          description: Run `systemctl status serf` there. If the agent runs, examine http_addr, the token and the firewall.

      - alert: SerfAgentCutOff
        expr: serf_cut_off == 1
        for: 1m
        labels: { severity: critical, code: cut-off }
        annotations:
          summary: The agent {{ $labels.instance }} reaches none of its peers, and answers with their last known services.
          description: Its network has failed, or all other machines have. Run `serf doctor` there.

      - alert: SerfAgentUnhealthy
        expr: serf_health_score > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The agent {{ $labels.instance }} is overloaded, or its network loses packets.
          description: Run `serf doctor` there, and look at the load of the machine.

      - alert: SerfCheckFailing
        expr: serf_check_failing == 1
        for: 5m
        labels: { severity: warning, code: check-failing }
        annotations:
          summary: The check {{ $labels.check }} fails on {{ $labels.instance }}, and takes all its services out.
          description: Run `serf checks` there for its error.

      - alert: SerfTemplateFailing
        expr: serf_template_failing == 1
        for: 5m
        labels: { severity: warning, code: template-failing }
        annotations:
          summary: The file {{ $labels.file }} on {{ $labels.instance }} no longer follows the cluster.
          description: Run `serf doctor` there for the reason.

      # Every error of `serf status`, also those of later releases. It only stays quiet while a more specific alert, which has
      # the same label `code`, is firing. It waits a minute longer than those.
      - alert: SerfAgentProblem
        expr: >-
          max by (job, member, code) (serf_problem{level="error"} or serf_problem{code="certificate-expiring"})
          unless on (job, code) ALERTS{alertname!="SerfAgentProblem", alertstate="firing"}
        for: 6m
        labels: { severity: warning }
        annotations:
          summary: "{{ if $labels.member }}The member {{ $labels.member }}{{ else }}The cluster{{ end }} has the problem {{ $labels.code }}."
          description: Run `serf status` there for the cause and the next step.

      - alert: SerfHandlerTooSlow
        expr: increase(serf_dropped_total{queue="handler",reason="slow"}[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: The agent {{ $labels.instance }} drops events, because a handler does not keep up.
          description: Speed the handler up, or let it run in the background.

      - alert: SerfSnapshotFailing
        expr: increase(serf_snapshot_failures_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: The agent {{ $labels.instance }} cannot write its snapshot.
          description: Its disk is full or fails. After a restart, the agent may not find its cluster.

      - alert: SerfOpenFilesHigh
        expr: process_open_fds{job=~"(.+/)?serf(-.+)?"} / process_max_fds > 0.8
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The agent {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its limit of open files.
          description: Look for a client that leaves connections open, or raise LimitNOFILE in the unit.
