# promtool test rules tandem.rules.test.yml
rule_files: [tandem.rules.yml]
evaluation_interval: 5s

tests:
  # A pair that is well says nothing; then the active dies and the backup takes over:
  # that is no outage, only that nobody is left to take over.
  - name: a power loss
    interval: 5s
    input_series:
      - {series: 'up{job="tandem",instance="lb1"}', values: "1x60 0x60"}
      - {series: 'up{job="tandem",instance="lb2"}', values: "1x121"}
      - {series: 'tandem_vip_state{job="tandem",instance="lb1",group="default",state="active"}', values: "1x60 stale"}
      - {series: 'tandem_vip_state{job="tandem",instance="lb1",group="default",state="backup"}', values: "0x60 stale"}
      - {series: 'tandem_vip_state{job="tandem",instance="lb2",group="default",state="active"}', values: "0x60 1x60"}
      - {series: 'tandem_vip_state{job="tandem",instance="lb2",group="default",state="backup"}', values: "1x60 0x60"}
      - {series: 'tandem_vip_spare_balancers{job="tandem",instance="lb1",group="default"}', values: "1x60 stale"}
      - {series: 'tandem_vip_spare_balancers{job="tandem",instance="lb2",group="default"}', values: "_x61 0x60"}
    alert_rule_test:
      - {eval_time: 5m, alertname: TandemNobodyIsActive, exp_alerts: []}
      - {eval_time: 5m, alertname: TandemNoBackup, exp_alerts: []}
      - {eval_time: 5m30s, alertname: TandemNobodyIsActive, exp_alerts: []}
      - eval_time: 7m
        alertname: TandemBalancerDown
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, instance: lb1}
            exp_annotations: {summary: "lb1 does not answer", action: "Is the machine there, and tandem lb running on it? journalctl -u tandem"}
      - eval_time: 7m
        alertname: TandemNoBackup
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, group: default}
            exp_annotations: {summary: "tandem: group default has no balancer that could take over", action: "The next fault is an outage. tandem status says which balancer is missing, or why it cannot serve."}

  # During a migration keepalived has the VIP, and then it is lost without a successor.
  - name: a VRRP partner
    interval: 5s
    input_series:
      - {series: 'tandem_vip_state{job="tandem",instance="lb2",group="default",state="active"}', values: "0x40"}
      - {series: 'tandem_vip_partner_active{job="tandem",instance="lb2",group="default"}', values: "1x20 0x20"}
    alert_rule_test:
      - {eval_time: 90s, alertname: TandemNobodyIsActive, exp_alerts: []}
      - eval_time: 150s
        alertname: TandemNobodyIsActive
        exp_alerts:
          - exp_labels: {severity: critical, job: tandem, group: default}
            exp_annotations: {summary: "tandem: no balancer is active for group default", action: "Clients reach nobody. On each balancer: tandem status, then tandem why."}

  # A keeper hangs, with its control process alive: it is not active for ever.
  - name: a silent keeper
    interval: 5s
    input_series:
      - {series: 'tandem_vip_state{job="tandem",instance="lb1",group="default",state="active"}', values: "1x10 0x30"}
      - {series: 'tandem_vip_state{job="tandem",instance="lb1",group="default",state="unknown"}', values: "0x10 1x30"}
      - {series: 'tandem_report_age_seconds{job="tandem",instance="lb1",process="keeper"}', values: "0.5x10 5+5x30"}
    alert_rule_test:
      - {eval_time: 50s, alertname: TandemKeeperSilent, exp_alerts: []}
      - eval_time: 70s
        alertname: TandemKeeperSilent
        exp_alerts:
          - exp_labels: {severity: critical, job: tandem, instance: lb1, process: keeper}
            exp_annotations: {summary: "lb1: the keeper has not reported for 20 s", action: "It hangs, or its machine does. journalctl -u tandem; the peer takes over by itself."}
      - eval_time: 80s
        alertname: TandemNobodyIsActive
        exp_alerts:
          - exp_labels: {severity: critical, job: tandem, group: default}
            exp_annotations: {summary: "tandem: no balancer is active for group default", action: "Clients reach nobody. On each balancer: tandem status, then tandem why."}

  # All scrapes fail: the series are gone, and that must not be silence.
  - name: everybody is gone
    interval: 5s
    input_series:
      - {series: 'up{job="tandem",instance="lb1"}', values: "0x30"}
      - {series: 'up{job="tandem",instance="lb2"}', values: "0x30"}
    alert_rule_test:
      - eval_time: 30s
        alertname: TandemNobodyIsActive
        exp_alerts:
          - exp_labels: {severity: critical, job: tandem}
            exp_annotations: {summary: "tandem: no balancer is active", action: "Clients reach nobody. On each balancer: tandem status, then tandem why."}

  - name: two are active, also in another pair that is well
    interval: 5s
    input_series:
      - {series: 'tandem_vip_state{job="tandem",instance="lb1",group="default",state="active"}', values: "1x30"}
      - {series: 'tandem_vip_state{job="tandem",instance="lb2",group="default",state="active"}', values: "0x2 1x30"}
      - {series: 'tandem_vip_state{job="tandem-b",instance="lb3",group="default",state="active"}', values: "1x30"}
      - {series: 'tandem_vip_state{job="tandem-b",instance="lb4",group="default",state="active"}', values: "0x30"}
    alert_rule_test:
      - {eval_time: 15s, alertname: TandemTwoAreActive, exp_alerts: []}
      - eval_time: 1m
        alertname: TandemTwoAreActive
        exp_alerts:
          - exp_labels: {severity: critical, job: tandem, group: default}
            exp_annotations: {summary: "tandem: 2 balancers are active for group default", action: "They cannot hear each other in any way. Look at the network between them, then at tandem status on both."}

  - name: fault, a lease, a lossy handover, a degraded path
    interval: 15s
    input_series:
      - {series: 'tandem_vip_state{job="tandem",instance="lb1",group="default",state="fault"}', values: "0x4 1x100"}
      - {series: 'tandem_vip_muted{job="tandem",instance="lb1",group="default",family="ipv4"}', values: "0x100"}
      - {series: 'tandem_vip_muted{job="tandem",instance="lb1",group="default",family="ipv6"}', values: "1x100"}
      - {series: 'tandem_vip_lossless{job="tandem",instance="lb1",group="default",peer="lb2"}', values: "0x100"}
      - {series: 'tandem_vip_path_degraded{job="tandem",instance="lb2",group="default"}', values: "1x100"}
    alert_rule_test:
      - {eval_time: 1m, alertname: TandemFault, exp_alerts: []}
      - eval_time: 2m
        alertname: TandemFault
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, instance: lb1, group: default, state: fault}
            exp_annotations: {summary: "lb1 is in fault for group default", action: "On it: tandem why."}
      - eval_time: 2m
        alertname: TandemNotMuted
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, instance: lb1, group: default, family: ipv4}
            exp_annotations: {summary: "lb1: the kernel answers for the ipv4 VIPs of group default", action: "A killed keeper would go on owning them until the lease ends. tandem status --verbose says why."}
      - {eval_time: 10m, alertname: TandemHandoverWouldLoseConnections, exp_alerts: []}
      - eval_time: 16m
        alertname: TandemHandoverWouldLoseConnections
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, instance: lb1, group: default, peer: lb2}
            exp_annotations: {summary: "lb1: a handover to lb2 would break connections", action: "Before the next maintenance: tandem status --verbose says what stands in the way."}
      - eval_time: 1m
        alertname: TandemPathDegraded
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, instance: lb2, group: default}
            exp_annotations: {summary: "lb2 does not hear the active's adverts, though it answers", action: "Look at the network and firewalls between the balancers: UDP on advert_port, both ways."}

  - name: a firewall, and another program on a port
    interval: 15s
    input_series:
      - {series: 'tandem_vip_ports{job="tandem",instance="lb1",group="default",result="closed"}', values: 1x10}
      - {series: 'tandem_vip_ports{job="tandem",instance="lb2",group="default",result="blocked"}', values: 1x10}
      - {series: 'tandem_foreign_listeners{job="tandem",instance="lb1"}', values: 1x10}
      - {series: 'tandem_foreign_listeners{job="tandem",instance="lb2"}', values: 0x10}
    alert_rule_test:
      - eval_time: 2m
        alertname: TandemPortBlocked
        exp_alerts:
          - exp_labels: {severity: critical, job: tandem, instance: lb2, group: default, result: blocked}
            exp_annotations: {summary: "lb2 drops packets of clients that another balancer lets pass", action: "Its firewall differs. tandem status names the port and the remedy."}
      - eval_time: 2m
        alertname: TandemPortShared
        exp_alerts:
          - exp_labels: {severity: critical, job: tandem, instance: lb1}
            exp_annotations: {summary: "Another program listens on the port of a frontend on lb1", action: "It gets clients in place of Tandem. tandem status names it."}

  - name: flapping, restarts, lateness, strangers, a full disk
    interval: 15s
    input_series:
      - {series: 'tandem_vip_transitions_total{job="tandem",instance="lb1",group="default",state="active",reason="active-silent"}', values: "1x20 2x4 3x4 4x4 5x4 6x40"}
      - {series: 'tandem_process_restarts_total{job="tandem",instance="lb1",process="proxy"}', values: "0x20 1 2 3 4 4x40"}
      - {series: 'tandem_process_restarts_total{job="tandem",instance="lb1",process="control"}', values: "0x20 1x44"}
      - {series: 'tandem_advert_lateness_seconds{job="tandem",instance="lb1"}', values: "0.2x60"}
      - {series: 'tandem_advert_lateness_seconds{job="tandem",instance="lb2"}', values: "0.002x60"}
      - {series: 'tandem_advert_interval_seconds{job="tandem",instance="lb1"}', values: "0.02x60"}
      - {series: 'tandem_advert_interval_seconds{job="tandem",instance="lb2"}', values: "0.02x60"}
      - {series: 'tandem_adverts_refused_total{job="tandem",instance="lb1",reason="advert sealed with another key, or altered"}', values: "0+750x60"}
      - {series: 'tandem_adverts_refused_total{job="tandem",instance="lb1",reason="this node''s own datagram"}', values: "0+750x60"}
      - {series: 'tandem_timeline_lost_total{job="tandem",instance="lb1"}', values: "0x30 1x30"}
    alert_rule_test:
      - {eval_time: 5m, alertname: TandemFailsOverAgainAndAgain, exp_alerts: []}
      - eval_time: 10m
        alertname: TandemFailsOverAgainAndAgain
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, group: default}
            exp_annotations: {summary: "tandem: group default changed its balancer 4 times in 15 minutes", action: "tandem timeline --kind state on both tells the reason of each change."}
      - eval_time: 10m
        alertname: TandemProcessRestarts
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, instance: lb1, process: proxy}
            exp_annotations: {summary: "lb1: process proxy was started again 4 times in 15 minutes", action: "journalctl -u tandem says what it died of."}
      - eval_time: 5m
        alertname: TandemAdvertsLate
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, instance: lb1}
            exp_annotations: {summary: "lb1 is up to 200ms late with its adverts", action: "The machine is too busy, and a takeover takes longer. Give the keeper CPU, or lengthen advert_interval."}
      - eval_time: 12m
        alertname: TandemAdvertsRefused
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, instance: lb1, reason: "advert sealed with another key, or altered"}
            exp_annotations: {summary: "lb1 refuses adverts: advert sealed with another key, or altered", action: "Another key, or another version, on a balancer; or somebody who should not be there."}
      - {eval_time: 5m, alertname: TandemTimelineLost, exp_alerts: []}
      - eval_time: 10m
        alertname: TandemTimelineLost
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, instance: lb1}
            exp_annotations: {summary: "lb1 could not write its timeline", action: "Is the disk of state_dir full or broken?"}

  # One is reloaded after the other: no alert. Then one is forgotten.
  - name: configurations, reloads, templates
    interval: 15s
    input_series:
      - {series: 'tandem_config_others{job="tandem",instance="lb1"}', values: "0x8 1x8 0x8 1x60"}
      - {series: 'tandem_config_others{job="tandem",instance="lb2"}', values: "0x8 1x8 0x8 1x60"}
      - {series: 'tandem_config_reloads_total{job="tandem",instance="lb1",result="refused"}', values: "0x60 1x60"}
      - {series: 'tandem_template_failing{job="tandem",instance="lb1",target="/etc/haproxy/haproxy.cfg"}', values: "0x8 1x8 0x8 1x60"}
    alert_rule_test:
      - {eval_time: 4m, alertname: TandemConfigurationsDiffer, exp_alerts: []}
      - eval_time: 18m
        alertname: TandemConfigurationsDiffer
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem}
            exp_annotations: {summary: "tandem: the balancers have different configurations", action: "What works now may not after a failover. tandem status names the differences, and says what to do."}
      - {eval_time: 14m, alertname: TandemReloadRefused, exp_alerts: []}
      - eval_time: 17m
        alertname: TandemReloadRefused
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, instance: lb1, result: refused}
            exp_annotations: {summary: "lb1 refused to load its configuration", action: "It goes on with the one before. tandem timeline --kind reload says why; tandem check FILE."}
      - {eval_time: 4m, alertname: TandemTemplateFails, exp_alerts: []}
      - eval_time: 12m
        alertname: TandemTemplateFails
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, instance: lb1, target: /etc/haproxy/haproxy.cfg}
            exp_annotations: {summary: "lb1: /etc/haproxy/haproxy.cfg is not up to date", action: "tandem status shows the error of its template, check or reload command."}

  - name: backends, errors, latency
    interval: 15s
    input_series:
      - {series: 'tandem_pool_backends{job="tandem",instance="lb1",pool="web",state="up"}', values: "0x60"}
      - {series: 'tandem_pool_backends{job="tandem",instance="lb2",pool="web",state="up"}', values: "2x20 0x40"}
      - {series: 'tandem_pool_backends{job="tandem",instance="lb1",pool="web",state="down"}', values: "0x20 3x40"}
      - {series: 'tandem_pool_backends_missing{job="tandem",instance="lb1",pool="web"}', values: "0x20 3x40"}
      - {series: 'tandem_report_age_seconds{job="tandem",instance="lb1",process="proxy"}', values: "1x60"}
      - {series: 'tandem_report_age_seconds{job="tandem",instance="lb2",process="proxy"}', values: "9x60"}
      - {series: 'tandem_frontend_responses_total{job="tandem",instance="lb1",frontend="http",class="2xx"}', values: "0+1000x60"}
      - {series: 'tandem_frontend_responses_total{job="tandem",instance="lb1",frontend="http",class="5xx"}', values: "0+20x60"}
      - {series: 'tandem_frontend_responses_total{job="tandem",instance="lb1",frontend="api",class="2xx"}', values: "0+1000x60"}
      - {series: 'tandem_frontend_responses_total{job="tandem",instance="lb1",frontend="api",class="5xx"}', values: "0+5x60"}
      - {series: 'tandem_frontend_latency_seconds_bucket{job="tandem",instance="lb1",frontend="http",le="2"}', values: "0+50x60"}
      - {series: 'tandem_frontend_latency_seconds_bucket{job="tandem",instance="lb1",frontend="http",le="4"}', values: "0+100x60"}
      - {series: 'tandem_frontend_latency_seconds_bucket{job="tandem",instance="lb1",frontend="http",le="+Inf"}', values: "0+100x60"}
    alert_rule_test:
      - {eval_time: 4m, alertname: TandemPoolDown, exp_alerts: []}
      - eval_time: 6m
        alertname: TandemPoolDown
        exp_alerts:
          - exp_labels: {severity: critical, job: tandem, pool: web}
            exp_annotations: {summary: "tandem: no backend of pool web is up", action: "tandem status --verbose shows the last check of each; tandem members who has left."}
      - eval_time: 8m
        alertname: TandemBackendDown
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, instance: lb1, pool: web, state: down}
            exp_annotations: {summary: "lb1: 3 backends of pool web are down", action: "tandem status shows why."}
      - eval_time: 5m
        alertname: TandemProxySilent
        exp_alerts:
          - exp_labels: {severity: critical, job: tandem, instance: lb2, process: proxy}
            exp_annotations: {summary: "lb2: the proxy has not reported for 9 s", action: "journalctl -u tandem; the keeper replaces a proxy that hangs."}
      - eval_time: 10m
        alertname: TandemErrors
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, frontend: http}
            exp_annotations: {summary: "tandem: more than 1 % of the answers of frontend http are errors", action: "By reason: tandem_frontend_errors_total and tandem_backend_errors_total."}
      - eval_time: 12m
        alertname: TandemSlow
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, frontend: http}
            exp_annotations: {summary: "tandem: one request in a hundred takes 3.96s or more on frontend http", action: "Compare with the latency of its pool: are the backends slow, or the clients?"}

  # A certificate cannot be renewed. The rules are tested in 1970, when time() is small.
  - name: certificates
    interval: 1m
    input_series:
      - {series: 'tandem_certificate_expiry_time_seconds{job="tandem",instance="lb1",frontend="https"}', values: "180000x200"}
      - {series: 'tandem_certificate_failures{job="tandem",instance="lb1",frontend="https"}', values: "0x10 2x190"}
      - {series: 'tandem_certificate_file_due_time_seconds{job="tandem",instance="lb1",kind="authority",file="ca.pem"}', values: "3600x200"}
    alert_rule_test:
      - {eval_time: 1h, alertname: TandemCertificateFileDue, exp_alerts: []}
      - eval_time: 75m
        alertname: TandemCertificateFileDue
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, kind: authority, file: ca.pem}
            exp_annotations: {summary: "tandem: the authority in ca.pem expires soon, or has expired", action: "tandem status names it, and says how to bring a renewed file into effect."}
      - {eval_time: 1h, alertname: TandemCertificateNotIssued, exp_alerts: []}
      - eval_time: 75m
        alertname: TandemCertificateNotIssued
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, frontend: https}
            exp_annotations: {summary: "tandem: no new certificate for 2 names of frontend https", action: "tandem status shows what the authority says. It is tried again by itself."}
      - {eval_time: 2h, alertname: TandemCertificateEnds, exp_alerts: []}
      - eval_time: 150m
        alertname: TandemCertificateEnds
        exp_alerts:
          - exp_labels: {severity: critical, job: tandem, frontend: https}
            exp_annotations: {summary: "tandem: a certificate of frontend https expires in 1d 23h 30m 0s", action: "tandem status names it, and says why it was not renewed. It also says how to bring a renewed file into effect."}

  # A certificate that lasts a day has six hours left, and is not renewed.
  - name: short-lived certificate
    interval: 1m
    input_series:
      - {series: 'tandem_certificate_expiry_time_seconds{job="tandem",instance="lb1",frontend="https"}', values: "21600x200"}
      - {series: 'tandem_certificate_urgent_time_seconds{job="tandem",instance="lb1",frontend="https"}', values: "7200x200"}
    alert_rule_test:
      - {eval_time: 2h, alertname: TandemCertificateEnds, exp_alerts: []}
      - eval_time: 150m
        alertname: TandemCertificateEnds
        exp_alerts:
          - exp_labels: {severity: critical, job: tandem, frontend: https}
            exp_annotations: {summary: "tandem: a certificate of frontend https expires in 3h 30m 0s", action: "tandem status names it, and says why it was not renewed. It also says how to bring a renewed file into effect."}

  # A rehearsal that systemd repeats found something, and a balancer on which none was ever ordered says nothing.
  - name: rehearsal
    interval: 1m
    input_series:
      - {series: 'tandem_rehearsal_time_seconds{job="tandem",instance="lb1"}', values: "1000x10"}
      - {series: 'tandem_rehearsal_good{job="tandem",instance="lb1"}', values: "1x5 0x5"}
      - {series: 'tandem_rehearsal_time_seconds{job="tandem",instance="lb2"}', values: "0x10"}
      - {series: 'tandem_rehearsal_good{job="tandem",instance="lb2"}', values: "0x10"}
    alert_rule_test:
      - {eval_time: 4m, alertname: TandemRehearsalFailed, exp_alerts: []}
      - eval_time: 8m
        alertname: TandemRehearsalFailed
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, instance: lb1}
            exp_annotations: {summary: "lb1: the last rehearsal found something to fix", action: "journalctl -u tandem-rehearse has the report; afterwards, run sudo tandem rehearse again."}

  - name: a backup that cannot serve
    interval: 15s
    input_series:
      - {series: 'up{job="tandem", instance="lb1"}', values: 1x20}
      - {series: 'up{job="tandem", instance="lb2"}', values: 1x20}
      - {series: 'tandem_vip_state{job="tandem", instance="lb1", group="default", state="active"}', values: 1x20}
      - {series: 'tandem_vip_state{job="tandem", instance="lb2", group="default", state="backup"}', values: 1x20}
      - {series: 'tandem_vip_spare_balancers{job="tandem", instance="lb1", group="default"}', values: 1x9 0x10}
    alert_rule_test:
      - {eval_time: 2m, alertname: TandemNoBackup, exp_alerts: []}
      - eval_time: 5m
        alertname: TandemNoBackup
        exp_alerts:
          - exp_labels: {job: tandem, group: default, severity: warning}
            exp_annotations:
              summary: "tandem: group default has no balancer that could take over"
              action: "The next fault is an outage. tandem status says which balancer is missing, or why it cannot serve."

  # Both balancers are ready, but without the witness neither would have a majority alone.
  - name: a dead witness
    interval: 1m
    input_series:
      - {series: 'up{job="tandem",instance="lb1"}', values: "1x10"}
      - {series: 'up{job="tandem",instance="lb2"}', values: "1x10"}
      - {series: 'tandem_vip_voter_up{job="tandem",instance="lb1",group="default",voter="judge"}', values: "1x5 0x5"}
      - {series: 'tandem_vip_spare_balancers{job="tandem",instance="lb1",group="default"}', values: "1x5 0x5"}
    alert_rule_test:
      - {eval_time: 4m, alertname: TandemVoterSilent, exp_alerts: []}
      - eval_time: 9m
        alertname: TandemVoterSilent
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, voter: judge}
            exp_annotations: {summary: "tandem: the voter judge does not answer", action: "Without a majority no balancer holds the VIP. tandem status --verbose says how many more voters may fail."}
      - {eval_time: 4m, alertname: TandemNoBackup, exp_alerts: []}
      - eval_time: 9m
        alertname: TandemNoBackup
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, group: default}
            exp_annotations: {summary: "tandem: group default has no balancer that could take over", action: "The next fault is an outage. tandem status says which balancer is missing, or why it cannot serve."}

  # The standby of a database is always down in the pool of the primary. Later the primary is missing, and two apps fail.
  - name: expected and failed backends
    interval: 1m
    input_series:
      - {series: 'tandem_pool_backends{job="tandem",instance="lb1",pool="primary",state="down"}', values: "1x5 2x5"}
      - {series: 'tandem_pool_backends_missing{job="tandem",instance="lb1",pool="primary"}', values: "0x5 1x5"}
      - {series: 'tandem_pool_failed_apps{job="tandem",instance="lb1",pool="web"}', values: "0x5 2x5"}
    alert_rule_test:
      - {eval_time: 4m, alertname: TandemBackendDown, exp_alerts: []}
      - eval_time: 9m
        alertname: TandemBackendDown
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, instance: lb1, pool: primary, state: down}
            exp_annotations: {summary: "lb1: 1 backends of pool primary are down", action: "tandem status shows why."}
      - {eval_time: 4m, alertname: TandemAppFailed, exp_alerts: []}
      - eval_time: 9m
        alertname: TandemAppFailed
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, pool: web}
            exp_annotations: {summary: "tandem: 2 apps of pool web have failed", action: "tandem backends names them. Bring their hosts back, or replace them; for one that is gone for good: tandem dismiss APP."}

  - name: address translation
    interval: 1m
    input_series:
      - {series: 'tandem_nat_copies_in_step{job="tandem",instance="lb1",group="default",peer="lb2"}', values: "1x5 0x5"}
      - {series: 'tandem_nat_ports_used_ratio{job="tandem",instance="lb1",group="default",frontend=":5432"}', values: "0.1x5 0.9x5"}
      - {series: 'tandem_nat_table_used_ratio{job="tandem",instance="lb1",group="default"}', values: "0.1x5 0.9x5"}
    alert_rule_test:
      - {eval_time: 4m, alertname: TandemNatCopiesBehind, exp_alerts: []}
      - eval_time: 9m
        alertname: TandemNatCopiesBehind
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, group: default, peer: lb2}
            exp_annotations: {summary: "tandem: lb2 lacks copies of the translated connections", action: "They would not survive a failover. tandem status --verbose says whether copying fails; the standby needs as much room for connection tracking as the active."}
      - {eval_time: 4m, alertname: TandemNatPortsRunOut, exp_alerts: []}
      - eval_time: 9m
        alertname: TandemNatPortsRunOut
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, instance: lb1, group: default, frontend: ":5432"}
            exp_annotations: {summary: "lb1: frontend :5432 uses 90% of the source ports towards one backend", action: "New connections fail when none is left. Add backends, or set nat_source to client."}
      - {eval_time: 4m, alertname: TandemNatTableFull, exp_alerts: []}
      - eval_time: 9m
        alertname: TandemNatTableFull
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, instance: lb1}
            exp_annotations: {summary: "lb1: 90% of the connection tracking table is in use", action: "The kernel drops new connections when it is full. Raise the sysctl net.netfilter.nf_conntrack_max."}

  - name: clients and tracks
    interval: 10s
    input_series:
      - {series: 'tandem_pool_unserved_ratio{job="tandem",instance="lb1",pool="web"}', values: "0.5x30"}
      - {series: 'tandem_pool_unserved_ratio{job="tandem",instance="lb2",pool="web"}', values: "0x30"}
      - {series: 'tandem_pool_unserved_ratio{job="tandem",instance="lb1",pool="one burst"}', values: "0x6 1x5 0x20"}
      - {series: 'tandem_frontend_unserved_ratio{job="tandem",instance="lb1",frontend=":80"}', values: "0.25x30"}
      - {series: 'tandem_frontend_requests_total{job="tandem",instance="lb1",frontend=":80"}', values: "0+100x30"}
      - {series: 'tandem_pool_requests_total{job="tandem",instance="lb1",pool="web"}', values: "0+100x30"}
      - {series: 'tandem_pool_unserved_ratio{job="tandem",instance="lb1",pool="few"}', values: "0.1x30"}
      - {series: 'tandem_pool_requests_total{job="tandem",instance="lb1",pool="few"}', values: "0+100x30"}
      - {series: 'tandem_pool_unserved_ratio{job="tandem",instance="lb1",pool="quiet"}', values: "0.5x30"}
      - {series: 'tandem_pool_requests_total{job="tandem",instance="lb1",pool="quiet"}', values: "0+5x30"}
      - {series: 'tandem_pool_unserved_ratio{job="tandem",instance="lb1",pool="dead"}', values: "1x30"}
      - {series: 'tandem_pool_requests_total{job="tandem",instance="lb1",pool="dead"}', values: "0+1x30"}
      - {series: 'tandem_track_failing{job="tandem",instance="lb1",track="api"}', values: "1x30"}
      - {series: 'tandem_track_failing{job="tandem",instance="lb2",track="api"}', values: "0x12 1x18"}
    alert_rule_test:
      - eval_time: 2m
        alertname: TandemClientsUnserved
        exp_alerts:
          - exp_labels: {severity: critical, job: tandem, pool: web}
            exp_annotations: {summary: "tandem: pool web does not serve 50% of its clients", action: "tandem status names the commonest cause, and the next step."}
          - exp_labels: {severity: critical, job: tandem, frontend: ":80"}
            exp_annotations: {summary: "tandem: frontend :80 does not serve 25% of its clients", action: "tandem status names the commonest cause, and the next step."}
          - exp_labels: {severity: critical, job: tandem, pool: dead}
            exp_annotations: {summary: "tandem: pool dead does not serve 100% of its clients", action: "tandem status names the commonest cause, and the next step."}
      - eval_time: 4m
        alertname: TandemSomeClientsUnserved
        exp_alerts:
          - exp_labels: {severity: warning, job: tandem, pool: few}
            exp_annotations: {summary: "tandem: pool few does not serve 10% of its clients", action: "tandem status names the commonest cause, and the next step."}
          - exp_labels: {severity: warning, job: tandem, pool: quiet}
            exp_annotations: {summary: "tandem: pool quiet does not serve 50% of its clients", action: "tandem status names the commonest cause, and the next step."}
      - {eval_time: 2m, alertname: TandemTrackFails, exp_alerts: []}
      - eval_time: 4m
        alertname: TandemTrackFails
        exp_alerts:
          - exp_labels: {severity: critical, job: tandem, track: api}
            exp_annotations: {summary: "tandem: the track api succeeds on no balancer", action: "Its service is down everywhere, or the track is broken. tandem status says how it fails."}

  - name: the last requests of a former active wake nobody, but a backup that goes on failing does
    interval: 30s
    input_series:
      - {series: 'tandem_vip_state{job="tandem",instance="lb1",group="default",state="active"}', values: "1 0x20"}
      - {series: 'tandem_pool_unserved_ratio{job="tandem",instance="lb1",pool="web"}', values: "0 1x20"}
    alert_rule_test:
      - {eval_time: 2m30s, alertname: TandemClientsUnserved, exp_alerts: []}
      - eval_time: 6m
        alertname: TandemClientsUnserved
        exp_alerts:
          - exp_labels: {severity: critical, job: tandem, pool: web}
            exp_annotations: {summary: "tandem: pool web does not serve 100% of its clients", action: "tandem status names the commonest cause, and the next step."}

  - name: a pool in maintenance wakes nobody
    interval: 1m
    input_series:
      - {series: 'tandem_pool_backends{job="tandem",instance="lb1",pool="web",state="up"}', values: "0x10"}
      - {series: 'tandem_pool_maintenance{job="tandem",instance="lb1",pool="web"}', values: "1x10"}
      - {series: 'tandem_frontend_responses_total{job="tandem",instance="lb1",frontend=":80",class="5xx"}', values: "0+100x10"}
      - {series: 'tandem_frontend_unserved_total{job="tandem",instance="lb1",frontend=":80"}', values: "3x10"}
    alert_rule_test:
      - {eval_time: 9m, alertname: TandemPoolDown, exp_alerts: []}
      - {eval_time: 9m, alertname: TandemErrors, exp_alerts: []}
