"""Changes telemetry by statements of the OpenTelemetry Transformation Language."""
