receivers:
  otlp:
    protocols:
      grpc:
        endpoint: 127.0.0.1:0
      http:
        endpoint: 127.0.0.1:0
        cors: {allowed_origins: ["https://*.example.com"], max_age: 7200}
