exporters:
  debug:
  debug/all:
    verbosity: detailed
    sampling_initial: 5
    sampling_thereafter: 200
  debug/out:
    use_internal_logger: false
    output_paths: [stderr]
