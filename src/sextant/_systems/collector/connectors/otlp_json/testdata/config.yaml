connectors:
  otlp_json:
