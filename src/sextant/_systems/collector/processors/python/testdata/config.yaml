processors:
  python:
    function: sextant.testing.telemetry:keep
