processors:
  redaction:
    allow_all_keys: false
    allowed_keys: [description, group, id, name]
    ignored_keys: [safe_attribute]
    ignored_key_patterns: ["^safe_.*", ".*_trusted$"]
    redact_all_types: true
    blocked_key_patterns: [".*(token|api_key).*"]
    blocked_values: ["4[0-9]{12}(?:[0-9]{3})?", "(5[1-5][0-9]{14})"]
    allowed_values: [".+@mycompany.com"]
    hash_function: md5
    summary: debug
    url_sanitizer: {enabled: true, attributes: ["http.url", "url"], sanitize_span_name: true}
    db_sanitizer:
      sanitize_span_name: true
      sql: {enabled: true, attributes: ["db.statement", "db.query"]}
      es: {enabled: true, attributes: ["db.statement"]}
  redaction/empty:
