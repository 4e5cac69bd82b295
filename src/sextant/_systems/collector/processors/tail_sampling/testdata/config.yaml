processors:
  tail_sampling:
    decision_wait: 10s
    num_traces: 100
    expected_new_traces_per_sec: 10
    decision_cache: {sampled_cache_size: 1000, non_sampled_cache_size: 10000}
    policies:
      - {name: all, type: always_sample}
      - {name: slow, type: latency, latency: {threshold_ms: 5000}}
      - {name: number, type: numeric_attribute, numeric_attribute: {key: key1, min_value: 50, max_value: 100}}
      - {name: chance, type: probabilistic, probabilistic: {hash_salt: "custom-salt", sampling_percentage: 0.1}}
      - {name: status, type: status_code, status_code: {status_codes: [ERROR, UNSET]}}
      - {name: text, type: string_attribute, string_attribute: {key: key2, values: [value1, value2]}}
      - {name: rate, type: rate_limiting, rate_limiting: {spans_per_second: 35, burst_capacity: 70}}
      - {name: bytes, type: bytes_limiting, bytes_limiting: {bytes_per_second: 1024000, burst_capacity: 2048000}}
      - {name: count, type: span_count, span_count: {min_spans: 2}}
      - {name: state, type: trace_state, trace_state: {key: key3, values: [value1, value2]}}
      - {name: truth, type: boolean_attribute, boolean_attribute: {key: key4, value: true}}
      - name: condition
        type: ottl_condition
        ottl_condition:
          error_mode: ignore
          span: ['attributes["a"] == "b"']
          spanevent: ['name != "c"']
      - name: both
        type: and
        and:
          and_sub_policy:
            - {name: number, type: numeric_attribute, numeric_attribute: {key: key1, min_value: 50, max_value: 100}}
            - {name: fast, type: not, not: {not_sub_policy: {name: slow, type: latency, latency: {threshold_ms: 1000}}}}
      - name: shares
        type: composite
        composite:
          max_total_spans_per_second: 1000
          policy_order: [number, rest]
          composite_sub_policy:
            - {name: number, type: numeric_attribute, numeric_attribute: {key: key1, min_value: 50, max_value: 100}}
            - {name: rest, type: always_sample}
          rate_allocation: [{policy: number, percent: 50}]
