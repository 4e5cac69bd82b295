base: localhost:5000/python
files: [{from: camera.py, to: /}]
entrypoint: [python, /camera.py]
user: 65534
