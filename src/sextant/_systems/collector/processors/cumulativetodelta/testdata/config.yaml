processors:
  cumulative_to_delta:
    include: {match_type: strict, metrics: [metric1, metric2]}
    exclude: {match_type: strict, metrics: [metric3, metric4]}
    max_staleness: 10s
  cumulative_to_delta/types:
    include: {match_type: regexp, metrics: ["a*"], metric_types: [sum]}
    exclude: {metric_types: [HISTOGRAM]}
    initial_value: drop
