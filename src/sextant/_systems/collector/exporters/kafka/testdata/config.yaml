exporters:
  kafka:
    brokers: ["127.0.0.1:0"]
    logs: {encoding: raw}
    partition_traces_by_id: true
