receivers:
  journald:
    directory: ${env:TELEMETRY_TEST_DIRECTORY}
    units: [ssh]
    matches: [{_TRANSPORT: kernel}]
