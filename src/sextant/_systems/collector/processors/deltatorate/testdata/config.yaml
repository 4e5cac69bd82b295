processors:
  delta_to_rate:
    metrics: [http.requests]
