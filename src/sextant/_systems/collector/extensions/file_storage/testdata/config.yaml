extensions:
  file_storage:
    directory: ${env:TELEMETRY_TEST_DIRECTORY:-/tmp/sextant-telemetry-test}
