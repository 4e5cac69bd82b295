receivers:
  jaeger:
    protocols:
      grpc: {endpoint: "127.0.0.1:0"}
      thrift_http: {endpoint: "127.0.0.1:0"}
      thrift_compact: {endpoint: "127.0.0.1:0"}
      thrift_binary: {endpoint: "127.0.0.1:0"}
  jaeger/custom:
    protocols:
      grpc:
        endpoint: "127.0.0.1:0"
      thrift_http:
        endpoint: "127.0.0.1:0"
      thrift_compact:
        endpoint: "127.0.0.1:0"
        queue_size: 100_000
        max_packet_size: 131_072
        workers: 100
        socket_buffer_size: 65_536
