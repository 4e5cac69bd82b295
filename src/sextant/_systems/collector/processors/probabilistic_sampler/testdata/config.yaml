processors:
  probabilistic_sampler:
    sampling_percentage: 15.3
    mode: "proportional"
    sampling_priority: bar
    attribute_source: record
    from_attribute: foo
