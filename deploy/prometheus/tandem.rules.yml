# Alerts for balancers. "critical" wants somebody now, "warning" somebody today.
# tandem.rules.test.yml holds what each must and must not say; promtool runs it.
groups:
  - name: tandem
    rules:
      # ── Who holds the VIP ──────────────────────────────────────────────────
      - alert: TandemNobodyIsActive
        expr: |
          sum by (job, group) (tandem_vip_state{state="active"}) == 0 unless on (job, group) tandem_vip_partner_active == 1
            or sum by (job) (up{job=~".*tandem.*"}) == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: no balancer is active{{ with $labels.group }} for group {{ . }}{{ end }}"
          action: "Clients reach nobody. On each balancer: tandem status, then tandem why."

      - alert: TandemTwoAreActive
        expr: sum by (job, group) (tandem_vip_state{state="active"}) > 1
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} balancers are active for group {{ $labels.group }}"
          action: "They cannot hear each other in any way. Look at the network between them, then at tandem status on both."

      - alert: TandemNoBackup
        expr: |
          max by (job, group) (tandem_vip_spare_balancers) == 0
            and on (job) count by (job) (up{job=~".*tandem.*"}) > 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: group {{ $labels.group }} has no balancer that could take over"
          action: "The next fault is an outage. tandem status says which balancer is missing, or why it cannot serve."

      - alert: TandemVoterSilent
        expr: max by (job, voter) (tandem_vip_voter_up) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the voter {{ $labels.voter }} does not answer"
          action: "Without a majority no balancer holds the VIP. tandem status --verbose says how many more voters may fail."

      - alert: TandemFault
        expr: tandem_vip_state{state="fault"} == 1
        for: 10s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is in fault for group {{ $labels.group }}"
          action: "On it: tandem why."

      - alert: TandemFailsOverAgainAndAgain
        expr: round(sum by (job, group) (increase(tandem_vip_transitions_total{state="active"}[15m]))) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: group {{ $labels.group }} changed its balancer {{ $value | printf \"%.0f\" }} times in 15 minutes"
          action: "tandem timeline --kind state on both tells the reason of each change."

      - alert: TandemNotMuted
        expr: tandem_vip_muted == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the kernel answers for the {{ $labels.family }} VIPs of group {{ $labels.group }}"
          action: "A killed keeper would go on owning them until the lease ends. tandem status --verbose says why."

      - alert: TandemHandoverWouldLoseConnections
        expr: tandem_vip_lossless == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: a handover to {{ $labels.peer }} would break connections"
          action: "Before the next maintenance: tandem status --verbose says what stands in the way."

      # ── The balancers themselves ───────────────────────────────────────────
      - alert: TandemBalancerDown
        expr: up{job=~".*tandem.*"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          action: "Is the machine there, and tandem lb running on it? journalctl -u tandem"

      - alert: TandemKeeperSilent
        expr: tandem_report_age_seconds{process="keeper"} > 5
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the keeper has not reported for {{ $value | printf \"%.0f\" }} s"
          action: "It hangs, or its machine does. journalctl -u tandem; the peer takes over by itself."

      - alert: TandemProxySilent
        expr: tandem_report_age_seconds{process="proxy"} > 5
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the proxy has not reported for {{ $value | printf \"%.0f\" }} s"
          action: "journalctl -u tandem; the keeper replaces a proxy that hangs."

      - alert: TandemProcessRestarts
        expr: increase(tandem_process_restarts_total[15m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: process {{ $labels.process }} was started again {{ $value | printf \"%.0f\" }} times in 15 minutes"
          action: "journalctl -u tandem says what it died of."

      - alert: TandemAdvertsLate
        expr: tandem_advert_lateness_seconds > 5 * tandem_advert_interval_seconds
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is up to {{ $value | humanizeDuration }} late with its adverts"
          action: "The machine is too busy, and a takeover takes longer. Give the keeper CPU, or lengthen advert_interval."

      - alert: TandemPortBlocked
        expr: tandem_vip_ports{result="blocked"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} drops packets of clients that another balancer lets pass"
          action: "Its firewall differs. tandem status names the port and the remedy."

      - alert: TandemPortShared
        expr: tandem_foreign_listeners > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Another program listens on the port of a frontend on {{ $labels.instance }}"
          action: "It gets clients in place of Tandem. tandem status names it."

      - alert: TandemPathDegraded
        expr: tandem_vip_path_degraded == 1
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not hear the active's adverts, though it answers"
          action: "Look at the network and firewalls between the balancers: UDP on advert_port, both ways."

      - alert: TandemAdvertsRefused
        expr: sum by (job, instance, reason) (rate(tandem_adverts_refused_total{reason!="this node's own datagram"}[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses adverts: {{ $labels.reason }}"
          action: "Another key, or another version, on a balancer; or somebody who should not be there."

      - alert: TandemTimelineLost
        expr: increase(tandem_timeline_lost_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not write its timeline"
          action: "Is the disk of state_dir full or broken?"

      - alert: TandemConfigurationsDiffer
        expr: max by (job) (tandem_config_others) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the balancers have different configurations"
          action: "What works now may not after a failover. tandem status names the differences, and says what to do."

      - alert: TandemReloadRefused
        expr: increase(tandem_config_reloads_total{result="refused"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refused to load its configuration"
          action: "It goes on with the one before. tandem timeline --kind reload says why; tandem check FILE."

      - alert: TandemRehearsalFailed
        expr: tandem_rehearsal_good == 0 and tandem_rehearsal_time_seconds > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the last rehearsal found something to fix"
          action: "journalctl -u tandem-rehearse has the report; afterwards, run sudo tandem rehearse again."

      - alert: TandemTemplateFails
        expr: tandem_template_failing == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.target }} is not up to date"
          action: "tandem status shows the error of its template, check or reload command."

      # ── What clients get ───────────────────────────────────────────────────
      - alert: TandemClientsUnserved
        # On a quiet site one burst of errors stays in these metrics for a minute. That alone wakes nobody.
        # With fewer than two requests a second, one broken URL can be a large share, so there nearly all must fail.
        # A balancer that has just lost the VIP is left with only its slowest requests, so it does not count.
        expr: |
          max by (job, pool, frontend) (
            (
                 tandem_pool_unserved_ratio >= 0.9
              or tandem_pool_unserved_ratio >= 0.25 and rate(tandem_pool_requests_total[2m]) >= 2
              or tandem_frontend_unserved_ratio >= 0.9
              or tandem_frontend_unserved_ratio >= 0.25
                and (rate(tandem_frontend_requests_total[2m]) >= 2 or rate(tandem_frontend_connections_total[2m]) >= 2)
            )
            unless on (job, instance) (
              max by (job, instance) (tandem_vip_state{state="active"}) == 0
                and max by (job, instance) (max_over_time(tandem_vip_state{state="active"}[3m])) == 1
            )
          )
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: {{ with $labels.pool }}pool {{ . }}{{ else }}frontend {{ $labels.frontend }}{{ end }} does not serve {{ $value | humanizePercentage }} of its clients"
          action: "tandem status names the commonest cause, and the next step."

      - alert: TandemSomeClientsUnserved
        expr: |
          max by (job, pool, frontend) (tandem_pool_unserved_ratio or tandem_frontend_unserved_ratio) > 0
            unless on (job, pool, frontend) ALERTS{alertname="TandemClientsUnserved",alertstate="firing"}
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ with $labels.pool }}pool {{ . }}{{ else }}frontend {{ $labels.frontend }}{{ end }} does not serve {{ $value | humanizePercentage }} of its clients"
          action: "tandem status names the commonest cause, and the next step."

      - alert: TandemTrackFails
        expr: min by (job, track) (tandem_track_failing) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: the track {{ $labels.track }} succeeds on no balancer"
          action: "Its service is down everywhere, or the track is broken. tandem status says how it fails."

      - alert: TandemPoolDown
        expr: max by (job, pool) (tandem_pool_backends{state="up"}) == 0 unless on (job, pool) tandem_pool_maintenance == 1
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: no backend of pool {{ $labels.pool }} is up"
          action: "tandem status --verbose shows the last check of each; tandem members who has left."

      # A certificate that lasts less than twelve days counts only in the last sixth of its life.
      - alert: TandemCertificateEnds
        expr: min by (job, frontend) (tandem_certificate_expiry_time_seconds > 0 unless tandem_certificate_urgent_time_seconds > time()) - time() < 2 * 86400
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: a certificate of frontend {{ $labels.frontend }} expires in {{ $value | humanizeDuration }}"
          action: "tandem status names it, and says why it was not renewed. It also says how to bring a renewed file into effect."

      - alert: TandemCertificateFileDue
        expr: min by (job, kind, file) (tandem_certificate_file_due_time_seconds) < time()
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the {{ $labels.kind }} in {{ $labels.file }} expires soon, or has expired"
          action: "tandem status names it, and says how to bring a renewed file into effect."

      - alert: TandemCertificateNotIssued
        expr: max by (job, frontend) (tandem_certificate_failures) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: no new certificate for {{ $value }} names of frontend {{ $labels.frontend }}"
          action: "tandem status shows what the authority says. It is tried again by itself."

      - alert: TandemBackendDown
        expr: label_replace(tandem_pool_backends_missing > 0, "state", "down", "", "")
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} backends of pool {{ $labels.pool }} are down"
          action: "tandem status shows why."

      - alert: TandemAppFailed
        expr: max by (job, pool) (tandem_pool_failed_apps) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} apps of pool {{ $labels.pool }} have failed"
          action: "tandem backends names them. Bring their hosts back, or replace them; for one that is gone for good: tandem dismiss APP."

      - alert: TandemNatCopiesBehind
        expr: min by (job, group, peer) (tandem_nat_copies_in_step) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.peer }} lacks copies of the translated connections"
          action: "They would not survive a failover. tandem status --verbose says whether copying fails; the standby needs as much room for connection tracking as the active."

      - alert: TandemNatPortsRunOut
        expr: tandem_nat_ports_used_ratio > 0.8
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: frontend {{ $labels.frontend }} uses {{ $value | humanizePercentage }} of the source ports towards one backend"
          action: "New connections fail when none is left. Add backends, or set nat_source to client."

      - alert: TandemNatTableFull
        expr: max by (job, instance) (tandem_nat_table_used_ratio) > 0.8
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanizePercentage }} of the connection tracking table is in use"
          action: "The kernel drops new connections when it is full. Raise the sysctl net.netfilter.nf_conntrack_max."

      - alert: TandemErrors
        # It leaves out a balancer whose only errors are refusals that were ordered, such as a maintenance page.
        expr: |
          sum by (job, frontend) (
              rate(tandem_frontend_responses_total{class="5xx"}[5m])
                unless on (job, instance, frontend) rate(tandem_frontend_unserved_total[5m]) == 0
            ) > 0.01 * sum by (job, frontend) (rate(tandem_frontend_responses_total[5m]))
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: more than 1 % of the answers of frontend {{ $labels.frontend }} are errors"
          action: "By reason: tandem_frontend_errors_total and tandem_backend_errors_total."

      - alert: TandemSlow
        expr: histogram_quantile(0.99, sum by (job, frontend, le) (rate(tandem_frontend_latency_seconds_bucket[5m]))) > 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: one request in a hundred takes {{ $value | humanizeDuration }} or more on frontend {{ $labels.frontend }}"
          action: "Compare with the latency of its pool: are the backends slow, or the clients?"
