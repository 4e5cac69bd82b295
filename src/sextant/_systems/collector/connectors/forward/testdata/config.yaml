connectors:
  forward:
