# The base of the camera's image.
host:
  python: [numpy]
