"""The built-in admission plug-ins; admission.builtin has their order."""
