receivers:
  kafka_metrics:
    brokers: ["127.0.0.1:0"]
    initial_delay: 1h
    scrapers: [brokers, topics, consumers]
