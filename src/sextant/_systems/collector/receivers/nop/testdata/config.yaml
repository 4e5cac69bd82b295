receivers:
  nop:
