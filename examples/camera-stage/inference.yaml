model_repository: models
sources:
  - model: mobilenet
    command: [ffmpeg, -loglevel, error, -i, /dev/video0, -s, 320x240, -pix_fmt, rgb24, -f, rawvideo, "-"]
    shape: [240, 320, 3]
    results: results.jsonl
    wasm:
      module: stage.wasm
      args: [mobilenet, "320", "240", "224", "0.5"]
      instances: 2
