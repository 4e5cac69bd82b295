# What both collectors are given: the items of each signal, with the names of OTLP's fields.
logs:
  - time_unix_nano: 1700000123456789012
    observed_time_unix_nano: 1700000124000000000
    severity_number: 13
    severity_text: warn
    event_name: paid
    trace_id: 4bf92f3577b34da6a3ce929d0e0e4736
    span_id: 00f067aa0ba902b7
    flags: 1
    body: card 4111111111111111 of zoë@example.com
    attributes: &attributes
      text: Größe der httpRequest_ID2
      digits: "42"
      empty: ""
      int: 404
      double: 2.5
      bool: true
      list: [b, a, c]
      numbers: [3, 1.5, 2]
      map: {a: 1, b: {c: "<x>", d: [1, {e: 2}]}}
      objects: [{name: x, size: 1}, {name: z, size: 2}]
      url: https://shop.example:8443/users/1234/cart.json?item=7#top
      sql: SELECT name FROM users WHERE id = 7 AND city IN ('Oslo', 'Rome')
      api_token: card 4111111111111111
  - {severity_number: 5, body: {api_token: x, more: [4111111111111111, "4111111111111111"]}, attributes: {text: other, int: 200}}
  - {body: bare}
traces:
  - name: GET /users/1234
    trace_id: 4bf92f3577b34da6a3ce929d0e0e4736
    span_id: 00f067aa0ba902b7
    trace_state: shop=a,other=b
    kind: 3
    start_time_unix_nano: 1700000123000000000
    end_time_unix_nano: 1700000123250000000
    attributes: *attributes
    events: [{name: exception, time_unix_nano: 1700000123100000000, attributes: {text: full}}, {name: retry}]
    links: [{trace_id: 0af7651916cd43dd8448eb211c80319c, span_id: b7ad6b7169203331}]
  - name: load
    trace_id: 4bf92f3577b34da6a3ce929d0e0e4736
    span_id: a0f067aa0ba902b8
    parent_span_id: 00f067aa0ba902b7
    kind: 2
    start_time_unix_nano: 1700000123010000000
    end_time_unix_nano: 1700000123020000000
    status: {code: 2, message: failed}
    attributes: {text: other, int: 200, http.request.method: GET, http.route: "/users/{id}"}
metrics:
  - name: requests
    unit: "1"
    description: Requests served.
    sum:
      is_monotonic: true
      aggregation_temporality: 2
      data_points:
        - {start_time_unix_nano: 10, time_unix_nano: 20, as_int: 5, attributes: {text: a, int: 200}}
        - {start_time_unix_nano: 10, time_unix_nano: 20, as_int: 8, attributes: {text: b, int: 200}}
        - {start_time_unix_nano: 10, time_unix_nano: 30, as_int: 9, attributes: {text: a, int: 200}}
        - {start_time_unix_nano: 10, time_unix_nano: 40, as_int: 2, attributes: {text: a, int: 200}}
        - {start_time_unix_nano: 10, time_unix_nano: 50, as_int: 6, attributes: {text: a, int: 200}}
  - name: changes
    sum:
      is_monotonic: true
      aggregation_temporality: 1
      data_points:
        - {start_time_unix_nano: 10, time_unix_nano: 20, as_double: 1.5}
        - {start_time_unix_nano: 20, time_unix_nano: 30, as_double: 2.0}
  - name: load
    gauge:
      data_points:
        - {time_unix_nano: 20, as_double: 0.5, attributes: {text: a}, exemplars: [{time_unix_nano: 15, as_double: 0.25}]}
        - {time_unix_nano: 20, as_double: 2.0, attributes: {text: b}}
  - name: latency
    unit: s
    histogram:
      aggregation_temporality: 2
      data_points:
        - {start_time_unix_nano: 10, time_unix_nano: 20, count: 6, sum: 9.5, min: 0.25, max: 4, explicit_bounds: [0.5, 1, 2], bucket_counts: [1, 2, 0, 3]}
        - {start_time_unix_nano: 10, time_unix_nano: 30, count: 9, sum: 12, explicit_bounds: [0.5, 1, 2], bucket_counts: [2, 3, 1, 3]}
  - name: sizes
    exponential_histogram:
      aggregation_temporality: 2
      data_points:
        - {start_time_unix_nano: 10, time_unix_nano: 20, count: 7, sum: 20, scale: 1, zero_count: 1, positive: {offset: 2, bucket_counts: [1, 2, 3]}}
        - {start_time_unix_nano: 10, time_unix_nano: 30, count: 12, sum: 40, scale: 0, zero_count: 1, positive: {offset: 1, bucket_counts: [5, 6]}}
  - name: pauses
    summary:
      data_points:
        - {start_time_unix_nano: 10, time_unix_nano: 20, count: 4, sum: 3, quantile_values: [{quantile: 0.5, value: 0.25}, {quantile: 0.99, value: 2}]}
