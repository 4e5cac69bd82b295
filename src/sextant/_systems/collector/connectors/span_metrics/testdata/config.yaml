connectors:
  span_metrics:
  span_metrics/explicit:
    histogram: {explicit: }
  span_metrics/full:
    histogram: {unit: "s", explicit: {buckets: [10ms, 100ms, 250ms]}}
    exemplars: {enabled: true}
    resource_metrics_cache_size: 1600
    dimensions: [{name: http.method, default: GET}, {name: http.status_code}, {glob: "db.*"}]
    calls_dimensions: [{name: http.url}]
    aggregation_temporality: "AGGREGATION_TEMPORALITY_DELTA"
    metrics_flush_interval: 30s
  span_metrics/exponential:
    histogram: {exponential: {max_size: 10}, dimensions: [{name: http.status_code}]}
