receivers:
  syslog:
    tcp:
      listen_address: "127.0.0.1:0"
    protocol: rfc5424
  syslog/udp:
    udp:
      listen_address: "127.0.0.1:0"
      add_attributes: true
      resolve_names: false
    protocol: rfc3164
    location: UTC
    operators:
      - type: add
        field: attributes.from
        value: network
