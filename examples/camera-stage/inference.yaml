model_repository: models
sources:
  - model: classifier
    command: [ffmpeg, -loglevel, error, -i, /dev/video0, -s, 320x240, -pix_fmt, rgb24, -f, rawvideo, "-"]
    shape: [240, 320, 3]
    results: results.jsonl
    wasm:
      module: stage.wasm
      args: [classifier, "320", "240", "96", "0.5"]
      instances: 2
