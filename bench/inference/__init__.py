"""The inference server, beside onnxruntime."""
