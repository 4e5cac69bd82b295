processors:
  batch:
  batch/large:
    timeout: 10s
    send_batch_size: 10000
    send_batch_max_size: 11000
    metadata_keys: [tenant]
