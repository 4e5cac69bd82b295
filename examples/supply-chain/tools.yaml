# The image of the pipeline's steps, from this machine's own programs.
host:
  programs: [busybox, git]
  python: [sextant-cloud, onnx, onnxruntime, pytest, ruff]
