"""The six systems, each under the name of its original or of its job. They meet only on wire protocols."""
