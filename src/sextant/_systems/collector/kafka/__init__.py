"""What the Kafka receivers and exporter share: client settings, and librdkafka through ``confluent-kafka``."""
