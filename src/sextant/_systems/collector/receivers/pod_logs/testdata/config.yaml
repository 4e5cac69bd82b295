receivers:
  pod_logs:
    directory: ${env:TELEMETRY_TEST_DIRECTORY}/pod-logs
    log_directories: [testdata/pods]
    local_nodes: [node-1]
    exclude_namespaces: [payments]
