receivers:
  carbon: {endpoint: "127.0.0.1:0"}
  carbon/rules:
    endpoint: "127.0.0.1:0"
    transport: udp
    parser:
      type: regex
      config:
        name_separator: _
        rules:
          - {regexp: '^(?P<key_host>[^.]+)\.cpu\.(?P<name_0>\w+)$', name_prefix: cpu, type: cumulative}
