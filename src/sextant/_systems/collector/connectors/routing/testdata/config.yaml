connectors:
  routing:
    default_pipelines: [traces/otlp-all]
    table:
      - statement: route() where attributes["X-Tenant"] == "acme"
        pipelines: [traces/jaeger-acme, traces/otlp-acme]
      - condition: attributes["X-Tenant"] == "globex"
        pipelines: [traces/otlp-globex]
  routing/contexts:
    error_mode: propagate
    table:
      - {condition: 'log.severity_number < SEVERITY_NUMBER_ERROR', pipelines: [logs/cheap]}
      - {context: request, condition: 'request["X-Tenant"] == "acme"', pipelines: [logs/acme]}
      - {context: resource, condition: 'otelcol.client.metadata["X-Tenant"][0] == "ecorp"', pipelines: [logs/ecorp]}
      - {context: resource, condition: "true", action: copy, pipelines: [logs/archive]}
