# Alert rules for Prometheus. Each ring is one job whose name begins with "ringipam". See docs/monitoring.md.
groups:
  - name: ringipam
    rules:
      - alert: RingipamDown
        expr: up{job=~"ringipam.*"} == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "ringipam on {{ $labels.instance }} cannot be scraped"
          description: "Running containers keep their addresses. Run `systemctl status ringipam` there."

      # A host is also idle before its first request, so that state is no fault.
      - alert: RingipamNotReady
        expr: sum without (state) (ringipam_state{state!~"ready|idle"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "ringipam on {{ $labels.instance }} issues no addresses"
          description: "`ringipam status` there shows the reason and the next step."

      # A counter appears with its first error, which `increase` does not see. The part after `or` finds that one.
      - alert: RingipamAllocationsFail
        expr: |
          sum without (verb, code) (
            increase(ringipam_requests_total{verb="allocate", code=~"no_space|timeout|not_ready|fenced|disk|internal"}[10m]) > 0
            or (
              ringipam_requests_total{verb="allocate", code=~"no_space|timeout|not_ready|fenced|disk|internal"}
              unless ringipam_requests_total offset 10m
              and on (job, instance) up offset 10m == 1
            )
          )
        labels:
          severity: warning
        annotations:
          summary: "Allocations failed on {{ $labels.instance }}"
          description: "Run `ringipam status` and `ringipam usage` there."

      - alert: RingipamWarnings
        expr: ringipam_warnings > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "ringipam on {{ $labels.instance }} has had warnings for an hour"
          description: "`ringipam status` there shows them. A conflict over an address is one of them."

      - alert: RingipamSlowDisk
        expr: ringipam_slow_commit_seconds > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A commit on {{ $labels.instance }} took {{ $value }} s"
          description: "Containers there wait for their addresses. Check the storage of the data directory."

      - alert: RingipamHostDead
        expr: max by (job) (ringipam_peers{state="dead"}) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "A host of {{ $labels.job }} has been out of reach for 30 minutes"
          description: "`ringipam peers` names it. Remove it only if its machine is off for good."

      - alert: RingipamNoHandshake
        expr: ringipam_tunnel_hosts{state="no_handshake"} > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has no tunnel to {{ $value }} of the other hosts"
          description: "Their containers do not reach each other. `ringipam tunnels` there says why."

      # Without pools, as one that is not managed always looks full. The daemon warns of a pool that is nearly full.
      - alert: RingipamRangeNearlyFull
        expr: |
          sum by (job, cidr) (ringipam_pool_addresses{pool="", state!="leased"})
            / sum by (job, cidr) (ringipam_pool_addresses{pool=""}) <= 1 / 8
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Only {{ $value | humanizePercentage }} of {{ $labels.cidr }} is free"
          description: "`ringipam usage` shows who uses it. Release addresses, or add a range."

      - alert: RingipamPoolFullSoon
        expr: min by (job, pool, cidr) (ringipam_pool_full_in_hours) < 24
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.cidr }} will be full within a day"
          description: "`ringipam usage` shows who uses it. Release addresses, enlarge the pool, or add a range."
