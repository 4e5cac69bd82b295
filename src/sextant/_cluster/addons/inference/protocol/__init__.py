"""The Open Inference Protocol: its calls, and their forms over HTTP and gRPC."""
