receivers:
  otlp:
    protocols:
      http:
        endpoint: 127.0.0.1:14318
        cors: {allowed_origins: ["http://localhost:8080"], max_age: 7200}
exporters:
  explorer: {directory: explorer, endpoint: "127.0.0.1:16687"}
service:
  telemetry: {metrics: {level: none}}
  pipelines:
    logs: {receivers: [otlp], exporters: [explorer]}
