receivers:
  otlp_json_file:
    include: ["${env:TELEMETRY_TEST_DIRECTORY}/*.json"]
