"""KServe's InferenceService. Its models are loaded into this one server, as ModelMesh does, not into pods."""
