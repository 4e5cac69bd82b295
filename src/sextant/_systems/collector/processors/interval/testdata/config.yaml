processors:
  interval:
    interval: 15s
    pass_through: {gauge: true, summary: true}
