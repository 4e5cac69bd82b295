processors:
  transform:
    error_mode: ignore
    trace_statements:
      - keep_keys(span.attributes, ["service.name", "http.method"])
      - set(span.status.code, 1) where span.attributes["http.path"] == "/health"
      - limit(resource.attributes, 100, [])
    metric_statements:
      - set(metric.description, "Sum") where metric.type == METRIC_DATA_TYPE_SUM
      - convert_gauge_to_sum("cumulative", false) where metric.name == "prometheus_metric"
    log_statements:
      - context: log
        conditions:
          - IsMap(body)
        statements:
          - set(body, attributes["http.route"])
      - conditions: [log.severity_number >= SEVERITY_NUMBER_ERROR]
        statements:
          - set(log.attributes["alert"], true)
