exporters:
  explorer:
    directory: ${env:TELEMETRY_TEST_DIRECTORY}/explorer
    endpoint: 127.0.0.1:0
    max_size_mib: 16
    retention: 24h
