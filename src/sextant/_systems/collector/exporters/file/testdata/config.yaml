exporters:
  file:
    path: ${env:TELEMETRY_TEST_DIRECTORY:-/tmp}/sextant-telemetry-test.json
