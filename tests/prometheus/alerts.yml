# Cases for `promtool test rules`, which scripts/check/deploy.sh runs.
rule_files: [../../deploy/prometheus/alerts.yml]
tests:
  - name: only a cluster without any member that answers is down
    interval: 1m
    input_series:
      - { series: 'up{job="quorate-degraded", instance="a"}', values: 1 0 0 0 }
      - { series: 'up{job="quorate-degraded", instance="b"}', values: 1 1 1 1 }
      - { series: 'up{job="quorate-down", instance="c"}', values: 1 0 0 0 }
      - { series: 'up{job="quorate-down", instance="d"}', values: 1 0 0 0 }
      - { series: 'up{job="quorate-vanished", instance="e"}', values: 1 stale }
      - { series: 'up{job="other", instance="f"}', values: 1 0 0 0 }
    promql_expr_test:
      - expr: count by (job) (ALERTS{severity="critical", alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - { labels: '{job="quorate-down"}', value: 1 }
          - { labels: '{job="quorate-vanished"}', value: 1 }
  - name: a voter without a scrape target is missed, and one that restarts is not
    interval: 1m
    input_series:
      - { series: 'quorate_voters_wanted{job="quorate-alone", instance="a"}', values: 3+0x6 }
      - { series: 'quorate_voters_reached{job="quorate-alone", instance="a"}', values: 1+0x6 }
      - { series: 'quorate_voters_wanted{job="quorate-rollout", instance="b"}', values: 3+0x6 }
      - { series: 'quorate_voters_reached{job="quorate-rollout", instance="b"}', values: 3 2 2 3 2 2 2 }
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="QuorateVotersMissing", alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - { labels: '{job="quorate-alone"}', value: 1 }
