"""The ``service_graph`` connector, which derives service-to-service call metrics from client and server spans."""
