# Unit tests of the alert rules: promtool test rules alerts.test.yml
rule_files: [../../../config/monitoring/alerts.yml]
tests:
  - name: a healthy broker, and notes, raise no alert
    interval: 1m
    input_series:
      - {series: 'up{job="isthmus", instance="a"}', values: 1x30}
      - {series: 'isthmus_ready{instance="a"}', values: 1x30}
      - {series: 'isthmus_findings{instance="a", kind="bridge_refused", severity="urgent"}', values: 0x30}
      - {series: 'isthmus_findings{instance="a", kind="sns_dropped", severity="note"}', values: 1x30}
      - {series: 'isthmus_findings{instance="a", kind="unroutable", severity="note"}', values: 2x30}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 30m, exp_samples: []}

  - name: an urgent finding is critical, and a warning is a warning
    interval: 1m
    input_series:
      - {series: 'isthmus_findings{instance="a", kind="bridge_refused", severity="urgent"}', values: 0 2 2 2 0}
      - {series: 'isthmus_findings{instance="a", kind="sns_failing", severity="warning"}', values: 1x10}
    alert_rule_test:
      - {alertname: IsthmusBridgeFailing, eval_time: 1m, exp_alerts: []}
      - alertname: IsthmusBridgeFailing
        eval_time: 2m
        exp_alerts:
          - exp_labels: {instance: a, kind: bridge_refused, severity: critical}
            exp_annotations:
              summary: "Bridges that cannot forward messages: 2"
              description: &details "For details, open the console of a or run `isthmus status`."
      - {alertname: IsthmusBridgeFailing, eval_time: 4m, exp_alerts: []}
      - alertname: IsthmusSnsDeliveriesFailing
        eval_time: 5m
        exp_alerts:
          - exp_labels: {instance: a, kind: sns_failing, severity: warning}
            exp_annotations: {summary: "SNS topics with failing subscriptions: 1", description: *details}

  - name: lost messages alert at once, and a consumer may restart
    interval: 1m
    input_series:
      - {series: 'isthmus_findings{instance="a", kind="sns_dropped", severity="urgent"}', values: 0 0 0 0 0 1}
      - {series: 'isthmus_findings{instance="a", kind="no_consumer", severity="warning"}', values: 1x5}
      - {series: 'isthmus_findings{instance="a", kind="node_away", severity="urgent"}', values: 1x5}
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="IsthmusSnsMessagesDropped", severity="critical"}', value: 1}
          - {labels: '{alertname="IsthmusNodeMissing", severity="critical"}', value: 1}

  - name: a certificate is critical in its last two days
    interval: 1m
    input_series:
      - {series: 'isthmus_expiry_timestamp_seconds{kind="certificate", file="soon"}', values: 86400x2}
      - {series: 'isthmus_expiry_timestamp_seconds{kind="certificate", file="later"}', values: 864000x2}
    promql_expr_test:
      - expr: count by (file, severity) (ALERTS)
        eval_time: 1m
        exp_samples:
          - {labels: '{file="soon", severity="critical"}', value: 1}
          - {labels: '{file="later", severity="warning"}', value: 1}
