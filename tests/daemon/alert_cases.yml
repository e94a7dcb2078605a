# For `promtool test rules`: when each alert of docs/examples fires, and when it does not.
rule_files:
  - ../../docs/examples/ringipam-alerts.yml

tests:
  - name: a restart is no outage, and other jobs do not count
    interval: 1m
    input_series:
      - {series: 'up{job="ringipam", instance="h1"}', values: 1 0 1 1 0x5}
      - {series: 'up{job="node", instance="h1"}', values: 0x9}
    promql_expr_test:
      - {eval_time: 2m, expr: 'count(ALERTS{alertname="RingipamDown", alertstate="firing"})', exp_samples: []}
      - {eval_time: 7m, expr: 'count(ALERTS{alertname="RingipamDown", alertstate="firing"})', exp_samples: [{value: 1}]}

  - name: a host is idle, then fenced
    interval: 1m
    input_series:
      - {series: 'ringipam_state{job="ringipam", instance="h1", state="idle"}', values: 1x4 0x4}
      - {series: 'ringipam_state{job="ringipam", instance="h1", state="fenced"}', values: 0x4 1x4}
    promql_expr_test:
      - {eval_time: 4m, expr: 'count(ALERTS{alertname="RingipamNotReady", alertstate="firing"})', exp_samples: []}
      - {eval_time: 7m, expr: 'count(ALERTS{alertname="RingipamNotReady", alertstate="firing"})', exp_samples: [{value: 1}]}

  - name: the first failure counts, and later ones; wrong requests do not
    interval: 1m
    input_series:
      - {series: 'up{job="ringipam", instance="h1"}', values: 1x50}
      - {series: 'ringipam_requests_total{job="ringipam", instance="h1", verb="allocate", code="no_space"}', values: _x15 1x19 2x15}
      - {series: 'ringipam_requests_total{job="ringipam", instance="h1", verb="allocate", code="bad_request"}', values: 0+1x50}
    promql_expr_test:
      - {eval_time: 14m, expr: 'count(ALERTS{alertname="RingipamAllocationsFail", alertstate="firing"})', exp_samples: []}
      - {eval_time: 16m, expr: 'count(ALERTS{alertname="RingipamAllocationsFail", alertstate="firing"})', exp_samples: [{value: 1}]}
      - {eval_time: 30m, expr: 'count(ALERTS{alertname="RingipamAllocationsFail", alertstate="firing"})', exp_samples: []}
      - {eval_time: 37m, expr: 'count(ALERTS{alertname="RingipamAllocationsFail", alertstate="firing"})', exp_samples: [{value: 1}]}

  - name: failures from before the first scrape do not count
    interval: 1m
    input_series:
      - {series: 'up{job="ringipam", instance="h1"}', values: 1x5}
      - {series: 'ringipam_requests_total{job="ringipam", instance="h1", verb="allocate", code="no_space"}', values: 3x5}
    promql_expr_test:
      - {eval_time: 3m, expr: 'count(ALERTS{alertname="RingipamAllocationsFail", alertstate="firing"})', exp_samples: []}

  - name: a warning stays
    interval: 1m
    input_series:
      - {series: 'ringipam_warnings{job="ringipam", instance="h1"}', values: 1x70}
    promql_expr_test:
      - {eval_time: 50m, expr: 'count(ALERTS{alertname="RingipamWarnings", alertstate="firing"})', exp_samples: []}
      - {eval_time: 61m, expr: 'count(ALERTS{alertname="RingipamWarnings", alertstate="firing"})', exp_samples: [{value: 1}]}

  - name: one slow commit is no alert, a disk that stays slow is
    interval: 1m
    input_series:
      - {series: 'ringipam_slow_commit_seconds{job="ringipam", instance="h1"}', values: 0 2 0x7 4x10}
    promql_expr_test:
      - {eval_time: 8m, expr: 'count(ALERTS{alertname="RingipamSlowDisk", alertstate="firing"})', exp_samples: []}
      - {eval_time: 16m, expr: 'count(ALERTS{alertname="RingipamSlowDisk", alertstate="firing"})', exp_samples: [{value: 1}]}

  - name: two hosts miss a third one, which is one alert
    interval: 1m
    input_series:
      - {series: 'ringipam_peers{job="ringipam", instance="h1", state="dead"}', values: 1x40}
      - {series: 'ringipam_peers{job="ringipam", instance="h2", state="dead"}', values: 1x40}
    promql_expr_test:
      - {eval_time: 20m, expr: 'count(ALERTS{alertname="RingipamHostDead", alertstate="firing"})', exp_samples: []}
      - {eval_time: 31m, expr: 'count(ALERTS{alertname="RingipamHostDead", alertstate="firing"})', exp_samples: [{value: 1}]}

  - name: a range of two hosts fills up; a pool that is not managed does not count
    interval: 1m
    input_series:
      - {series: 'ringipam_pool_addresses{job="ringipam", instance="h1", pool="lan", cidr="10.33.0.0/24", state="leased"}', values: 1x40}
      - {series: 'ringipam_pool_addresses{job="ringipam", instance="h1", pool="lan", cidr="10.33.0.0/24", state="free"}', values: 0x40}
      - {series: 'ringipam_pool_addresses{job="ringipam", instance="h1", pool="", cidr="10.32.0.0/24", state="leased"}', values: 111x19 112x20}
      - {series: 'ringipam_pool_addresses{job="ringipam", instance="h2", pool="", cidr="10.32.0.0/24", state="leased"}', values: 111x19 112x20}
      - {series: 'ringipam_pool_addresses{job="ringipam", instance="h1", pool="", cidr="10.32.0.0/24", state="free"}', values: 17x19 16x20}
      - {series: 'ringipam_pool_addresses{job="ringipam", instance="h2", pool="", cidr="10.32.0.0/24", state="free"}', values: 17x19 16x20}
    promql_expr_test:
      - {eval_time: 19m, expr: 'count(ALERTS{alertname="RingipamRangeNearlyFull", alertstate="firing"})', exp_samples: []}
      - {eval_time: 31m, expr: 'count(ALERTS{alertname="RingipamRangeNearlyFull", alertstate="firing"})', exp_samples: [{value: 1}]}

  - name: a pool grows faster
    interval: 1m
    input_series:
      - {series: 'ringipam_pool_full_in_hours{job="ringipam", instance="h1", pool="web", cidr="10.32.0.0/24"}', values: 100x19 20x20}
    promql_expr_test:
      - {eval_time: 19m, expr: 'count(ALERTS{alertname="RingipamPoolFullSoon", alertstate="firing"})', exp_samples: []}
      - {eval_time: 36m, expr: 'count(ALERTS{alertname="RingipamPoolFullSoon", alertstate="firing"})', exp_samples: [{value: 1}]}

  - name: a tunnel loses its handshake
    interval: 1m
    input_series:
      - {series: 'ringipam_tunnel_hosts{job="ringipam", instance="h1", state="up"}', values: 2x9 1x20}
      - {series: 'ringipam_tunnel_hosts{job="ringipam", instance="h1", state="no_handshake"}', values: 0x9 1x20}
    promql_expr_test:
      - {eval_time: 14m, expr: 'count(ALERTS{alertname="RingipamNoHandshake", alertstate="firing"})', exp_samples: []}
      - {eval_time: 16m, expr: 'count(ALERTS{alertname="RingipamNoHandshake", alertstate="firing"})', exp_samples: [{value: 1}]}
