# The alertmanager.yml of 'sextant up --with alertmanager'. Changes are read within seconds.
# Alerts reach nobody until you fill in one of the examples. Then check with 'sextant alerts test'.
# All settings: https://prometheus.io/docs/alerting/latest/configuration/
route:
  receiver: default
  # With several control planes, 'control_plane' keeps apart the alerts that only one of them sees.
  group_by: [alertname, namespace, control_plane]
  group_wait: 30s
  group_interval: 5m
  repeat_interval: 12h

receivers:
  - name: default
    # email_configs:
    #   - to: oncall@example.com
    #     from: sextant@example.com
    #     smarthost: smtp.example.com:587
    #     auth_username: sextant@example.com
    #     auth_password: PASSWORD
    #     send_resolved: true
    # slack_configs:
    #   - api_url: https://hooks.slack.com/services/YOUR/WEBHOOK/PATH
    #     channel: "#alerts"
    #     text: "{{ range .Alerts }}{{ .Annotations.summary }}\n{{ end }}"
    #     send_resolved: true
    # webhook_configs:
    #   - url: https://example.com/alerts
