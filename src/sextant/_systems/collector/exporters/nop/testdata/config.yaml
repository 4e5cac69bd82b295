exporters:
  nop:
