processors:
  attributes:
    include:
      match_type: regexp
      services: ["auth.*"]
    exclude:
      match_type: strict
      attributes:
        - {key: redact_trace, value: false}
    actions:
      - key: attribute1
        value: 123
        action: insert
      - key: http.url
        pattern: ^(?P<http_protocol>.*):\/\/(?P<http_domain>.*)\/(?P<http_path>.*)[?&](?P<http_query_params>.*)
        action: extract
      - key: token
        action: delete
      - key: http.status_code
        action: convert
        converted_type: int
