receivers:
  file_log:
    include: [testdata/simple.log]
    start_at: beginning
    operators:
      - type: regex_parser
        regex: '^(?P<time>\d{4}-\d{2}-\d{2}) (?P<sev>[A-Z]*) (?P<msg>.*)$'
        timestamp: {parse_from: attributes.time, layout: '%Y-%m-%d'}
        severity: {parse_from: attributes.sev}
  file_log/kubernetes:
    include: [testdata/pods/*/*/*.log]
    exclude: [testdata/pods/*/otel-collector/*.log]
    start_at: end
    include_file_path: true
    include_file_name: false
    max_log_size: 1MiB
    multiline: {line_start_pattern: ''}
    ordering_criteria:
      regex: '^(?P<number>\d+)\.log$'
      top_n: 2
      sort_by: [{regex_key: number, sort_type: numeric, ascending: false}]
    operators: [{type: container, id: container-parser}]
