connectors:
  service_graph:
  service_graph/full:
    latency_histogram_buckets: [1, 2, 3, 4, 5]
    dimensions: [dimension-1, dimension-2]
    store: {ttl: 1s, max_items: 10}
    virtual_node_peer_attributes: [db.name, rpc.service]
    virtual_node_extra_label: true
    database_name_attributes: [db.name]
