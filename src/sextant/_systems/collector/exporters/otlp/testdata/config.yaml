exporters:
  otlp:
    endpoint: 127.0.0.1:0
    tls: {insecure: true}
