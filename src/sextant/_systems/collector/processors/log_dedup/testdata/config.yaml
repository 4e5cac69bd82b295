processors:
  log_dedup:
    conditions: ['log.body != ""']
    exclude_fields: [attributes.request_id]
