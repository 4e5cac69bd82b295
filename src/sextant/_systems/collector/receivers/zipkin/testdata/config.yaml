receivers:
  zipkin: {endpoint: "127.0.0.1:0"}
  zipkin/numbers:
    endpoint: "127.0.0.1:0"
    parse_string_tags: true
